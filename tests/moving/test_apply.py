"""`quorate apply`, and the development set-up that uses it."""

import json
import re
import socket
import subprocess

import pytest
from botocore.exceptions import ClientError

from tests.harness import QUORATE, ROOT, Cluster, LocalCluster, User, eventually, faults, run, step, tools
from tests.harness.network import Host
from tests.manual.private import private, resolve

SECRET = "a-secret-that-the-application-has"
FILE = """credentials = "users"
[buckets.uploads]
versioning = true
[redis.cache]
maxmemory = "20M"
[users.shop]
grants = ["s3:uploads", "redis@cache", "etcd:/shop/"]
keys.shopkey = { file = "shop.secret" }
"""


@pytest.fixture
def file(tmp_path):
    """As an editor on Windows saves it."""
    (tmp_path / "shop.secret").write_bytes(f"{SECRET}\r\n".encode())
    (tmp_path / "shop.toml").write_text("\ufeff" + FILE, newline="\r\n")
    return tmp_path / "shop.toml"


def upload(user, at=None, secret=SECRET):
    return user.but(s3_key=("shopkey", secret)).s3(at).put_object(Bucket="uploads", Key="a", Body=b"1")


def test_a_file_is_checked_whole_and_can_be_applied_again(cluster, file):
    for old, new, cause in [("etcd:/shop/", "s4:more", "line 7"), ("shopkey", cluster.admin.s3_key[0], "line 6"), ("users.shop", "users.admin", "line 6")]:
        file.with_name("bad.toml").write_text(FILE.replace(old, new))
        cluster.admin.fails(f"quorate apply {file.with_name('bad.toml')}", cause, code=65)
    planned = cluster.quorate(f"apply {file} --dry-run")
    assert "5 changes to make" in planned and not cluster.admin.s3().list_buckets()["Buckets"]
    done = cluster.quorate(f"apply {file}")
    assert done.splitlines()[:-1] == planned.splitlines()[:-1]
    assert cluster.quorate(f"apply {file}").strip() == "the cluster matches the file"
    shop = User(cluster, "shop").with_folder(file.with_name("users") / "shop")
    assert "VersionId" in eventually(lambda: upload(shop), ClientError)
    assert shop.redis(instance="cache").set("a", 1)
    shop.fails(f"quorate apply {file}", "grant")

    file.with_name("shop.secret").write_text("another-secret")
    file.write_text(FILE.replace(', "etcd:/shop/"', "").replace("20M", "30M").replace("[buckets.uploads]\nversioning = true\n", ""))
    done += (changed := cluster.quorate(f"apply {file}"))
    assert "set maxmemory" in changed and "revoke etcd:/shop/, change the secret of shopkey" in changed
    eventually(lambda: upload(shop, secret="another-secret"), ClientError)
    with pytest.raises(ClientError):
        upload(shop)
    file.write_text(FILE.replace("maxmemory", 'durability = "memory"\nmaxmemory'))
    cluster.admin.fails(f"quorate apply {file}", "line 4: `durability` was fixed", code=65)
    logs = "".join(node.log.read() + "".join(it.read_text() for it in node.dir.rglob("audit*") if it.is_file()) for node in cluster)
    assert "add the key shopkey" in logs and SECRET not in done + logs and "another-secret" not in done + logs


def test_what_the_cluster_would_refuse_is_found_before_any_change(tmp_path):
    file, first = tmp_path / "app.toml", '[redis.a]\nmaxmemory = "8M"\n'
    with Cluster(1) as cluster:
        cluster.admin.s3().create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
        for rest, cause in [
            ("[redis.b]\nmaxmemory = 256", "from 1 MiB"), ('[redis.b]\nmaxmemory = "9000G"', "does not fit"), ("[redis.b]\nreplicas = 3", "3 replicas"),
            ("[buckets.user]\nversioning = true", "homes"), ("[buckets.locked]\nversioning = false", "object lock"), ("[users.ann]", "cannot write"),
        ]:
            file.write_text(first + rest)
            for flag in ("--dry-run", ""):
                cluster.admin.fails(f"quorate apply {file} --credentials {file}/users {flag}", "line 3", cause, code=65)
        with step("instances that fit only one by one"):
            file.write_text("".join(f'[redis.i{number}]\nmaxmemory = "8M"\n' for number in range(200)))
            cluster.admin.fails(f"quorate apply {file}", "line ", "nothing was changed", code=65)
        assert [it["name"] for it in cluster.admin.request("GET", "/redis/instances").json()] == ["default"]
        with step("a late failure says what was made"):
            cluster.admin.webhdfs().put("/taken", b"a file")
            file.write_text(first + "[buckets.taken]")
            said = cluster.admin.fails(f"quorate apply {file}", "`bucket taken: create`", "made 1 change before it: redis a: create", code=1)
            assert "nothing was changed" not in said


@pytest.mark.slow
def test_an_interrupted_run_is_finished_by_the_next(file):
    """The command is killed as it begins each change. The last state lacks only the user's folder."""
    with Cluster() as cluster:
        for _ in range(3):
            with cluster.admin.spawn(f"quorate apply {file}") as process:
                process.stdout.readline()
                process.stdout.readline()
                process.kill()
        with faults.cut(cluster.leader("system")):
            cluster.quorate(f"apply {file}")
        folder = file.with_name("users") / "shop"
        (folder / "token").unlink()
        folder.with_suffix(".unfinished").touch()
        cluster.quorate(f"apply {file}")
        assert cluster.quorate(f"apply {file}").strip() == "the cluster matches the file"
        eventually(lambda: User(cluster, "shop").with_folder(folder).quorate("kv put /shop/a 1"))


@pytest.mark.needs(tools.ETCDCTL)
@pytest.mark.parametrize("secure", ["", "--secure"])
def test_clients_on_another_host_use_the_development_set_up_by_name(file, secure):
    with private():
        server, client = Host.create("10.0.0.50"), Host.create("10.0.0.51")
        resolve({"quorate": server.address})
        cluster = LocalCluster(1, flags=f"{secure} --listen 0.0.0.0 --advertise quorate --apply {file}", port_offset=0, compare_digests=False)
        with server.enter(), cluster:
            assert (cluster.data_dir / "ready").exists() and ("warning: whoever reaches" in cluster.log.read()) != bool(secure)
            shop = User(name="shop").with_folder(file.with_name("users") / "shop") if secure else User()
            with client.enter():
                upload(shop, "quorate:9000")
                assert shop.redis("quorate:6379", "cache" if secure else "").set("a", 1)
                with shop.etcd("quorate:2379") as etcd:
                    etcd.put("/shop/a", "1")
                if secure:
                    return
                assert "quorate:2379" in run("etcdctl", "--endpoints", "quorate:2379", "member", "list").stdout
                assert shop.redis("quorate:26379").execute_command("SENTINEL", "get-master-addr-by-name", "cache")[0] == b"quorate"
                with shop.zookeeper("quorate:2181") as zk:
                    zk.create("/a")
                for port in (8080, 7400, 9870, 7600):
                    with pytest.raises(ConnectionRefusedError):
                        socket.create_connection(("quorate", port), 5)
            second = run(QUORATE, "up", "--dir", file.with_name("second"), "--listen", "0.0.0.0", code=69)
            assert "the port is in use" in second.stderr


def test_up_does_not_start_with_a_mistake(tmp_path):
    done = run(QUORATE, "up", "--dir", tmp_path / "data", env={"QUORATE_APPLY": "\n[buckets.A]"}, code=65)
    assert "line 2" in done.stderr and not (tmp_path / "data").exists()


def test_the_development_image_starts_with_the_compose_files_variables():
    """Runs the image's command and its health check, without a container engine."""
    folder = ROOT / "packaging/development"
    check, command = map(json.loads, re.findall(r'CMD (\[.*\])$', (folder / "Dockerfile").read_text(), re.MULTILINE))
    compose = (folder / "compose.yaml").read_text()
    secret, text = re.search(r"SHOP_SECRET: (\S+)\n +QUORATE_APPLY: \|\n((?: {8}.*\n)+)", compose).groups()
    variables = {"SHOP_SECRET": secret, "QUORATE_APPLY": text, "PATH": f"{QUORATE.parent}:/usr/bin:/bin"}
    with private("/var/lib"), subprocess.Popen([QUORATE, *command], env=variables) as container:
        try:
            eventually(lambda: run(*check, env=variables))
            upload(User(), "127.0.0.1:9000", secret)
            for port in re.findall(r"- 127\.0\.0\.1:\d+:(\d+)", compose):
                socket.create_connection(("127.0.0.2", int(port)), 5).close()
        finally:
            container.terminate()
        assert container.wait() == 0 and run(*check, env=variables, code=None).returncode
