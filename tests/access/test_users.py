"""The commands for users and their secrets. Repeated or mistaken, they spare the secrets in use and name the access that remains."""

import hashlib

import pytest

from tests.harness import Cluster, eventually, faults, step, wait_until
from tests.redis.chains import refusal

from .probes import APP, CLOSED, OK, SERVED, audit_log, copy_of, get, log_in, outcome, session, with_token

VALID, ENDED = (SERVED, 200), (CLOSED, 401)


@pytest.fixture(scope="module")
def app(shared):
    return shared.add_user("app", *APP)


def validity(user):
    """What the certificate gets, and what the token gets."""
    return outcome(user.but(token=""), "etcd"), user.but(certificate=None).request("GET", "/roles").status


@pytest.mark.parametrize(("command", "cause"), [
    ("add x --grant mail", 'no grant "mail"'), ("add x --grant jobs:a", "no scopes"), ("add x --grant 'redis:*'", "prefix"),
    ("add x --grant files:x", "such as `/app`"), ("add app --to elsewhere", "app exists"), ("add app", "not empty"),
    ("revoke app backup", "does not have"), ("remove nobody", "no user"), ("remove admin", "last user with the grant `admin`"),
    ("grant app write:etcd", 'no grant "write:etcd"'), ("grant app read:admin", "no grant"), ("grant app 's3:bucket/app/*'", "no pattern"),
    ("grant app read:files:app", "such as `/app`"),
])
def test_a_mistake_is_refused_by_name(shared, app, command, cause):
    shared.admin.fails(f"quorate user {command}", cause)
    assert not (app.home / "x").exists()


def test_a_powerful_grant_says_so(admin):
    for command, note in [
        ("add keeper --grant backup", "every user's S3 secret"), ("grant keeper members", "as carefully as `admin`"), ("grant keeper s3", "every directory"),
        ("grant keeper s3:photos etcd guests", "all guests"), ("revoke keeper backup", "`quorate user rotate`"), ("remove keeper", "keep running"),
    ]:
        assert note in admin.run(f"quorate user {command}", 0).stderr
    assert admin.run("quorate user add modest --grant etcd --grant s3:photos", 0).stderr == ""


def test_users_rotate_only_their_own_credentials(shared, tmp_path):
    user = shared.add_user("turner", "etcd")
    first = copy_of(user, tmp_path / "first")
    user.quorate("user rotate turner --keep-old")
    second = copy_of(user, tmp_path / "second")
    assert validity(first) == validity(second) == VALID
    user.shell("quorate user rotate turner --finish; quorate user rotate turner")
    assert [validity(it) for it in (first, second, user.reloaded())] == [ENDED, ENDED, VALID]
    user.fails("quorate user rotate admin --to taken", "need the grant `admin`")


def test_a_new_certificate_keeps_the_lifetime_of_the_previous_one(admin):
    admin.quorate("user add brief --lifetime 40d")
    for command, days in [("rotate brief", 40), ("rotate brief --to lost", 40), ("renew brief --to lost", 40),
                          ("renew brief --to lost --lifetime 50d", 50), ("rotate brief --to lost-again", 50)]:
        assert f" {days} days" in admin.quorate(f"user {command}")


def test_a_removed_users_name_is_used_again_only_on_request(shared, admin):
    first = shared.add_user("ann", "files:/sales")
    eventually(lambda: first.shell("echo secret | quorate fs put - /user/ann/pay"))
    admin.quorate("user remove ann")
    admin.fails("quorate user add ann --grant files:/support", "/user/ann", "--inherit", code=1)
    admin.fails("quorate apply <(echo '[users.ann]')", "line 1", "--inherit", code=65)
    admin.quorate("user add ann --grant files:/support --inherit")
    assert eventually(lambda: admin.quorate("fs cat /user/ann/pay --cluster ann")) == "secret\n"
    assert "matches" in admin.quorate("""apply <(echo 'users.ann.grants = ["files:/support"]')""")


def test_a_lost_rotation_spares_the_password_in_use(shared, admin):
    deployed = shared.add_user("store", "redis").token
    lost = admin.request("POST", "/users/store/rotate").json()["secrets"]["token"]
    admin.fails("quorate user rotate store --finish", "may have reached no folder")
    for flags, statuses in (("--keep-old --to next", [200, 401, 200]), ("--finish", [401, 401, 200])):
        admin.quorate(f"user rotate store {flags}")
        tokens = (deployed, lost, admin.with_folder(admin.home / "next").token)
        assert [with_token(shared, it).request("GET", "/roles").status for it in tokens] == statuses


def test_commands_that_write_one_folder_at_once_leave_credentials_that_work(admin):
    for name in (f"twin{number}" for number in range(5)):
        for command in (f"add {name} --grant etcd", f"rotate {name}", f"renew {name}"):
            admin.shell(f"for _ in 1 2 3 4; do quorate user {command} & done; wait")
            assert validity(admin.but(name=name).with_folder(admin.home / name)) == VALID, command


def test_a_running_command_follows_its_folder(shared, tmp_path):
    monitor, output = shared.add_user("monitor", "status"), tmp_path / "watched"
    with output.open("w") as file, monitor.spawn("quorate status --watch --json", stdout=file) as watch:
        try:
            wait_until("the first status", output.read_text)
            shared.quorate("user rotate monitor")
            seen = len(output.read_text().splitlines())
            wait_until("a status with the new credentials", lambda: any('"alive":true' in it for it in output.read_text().splitlines()[seen + 1 :]))
            shared.quorate("user rotate monitor --to away")
            wait_until("the refusal", lambda: "refuse the login" in output.read_text())
        finally:
            watch.kill()


def test_a_renewal_replaces_only_the_certificate(shared, admin):
    def is_announced():
        metrics = shared[1].get("/metrics")
        assert 'quorate_expiry_seconds{kind="user",name="shop"}' in metrics and '{kind="authority"' in metrics and "root@" not in metrics
        return "run `quorate user renew shop`" in admin.quorate("status")

    def unchanged(*names):
        return [(folder / it).read_text() == (before.folder / it).read_text() for it in names]

    admin.quorate("user add shop --grant etcd --grant zookeeper --lifetime 2d")
    folder = admin.home / "shop"
    shop = admin.but(name="shop").with_folder(folder)
    before = copy_of(shop, admin.home / "before")
    assert is_announced()
    shared.wait_until_healthy()
    with step("one renewal's reply is lost, and another stops between the certificate and its key"), session(with_token(shared)) as by_token:
        assert log_in(by_token, "shop", shop.token) == OK
        lost = shop.request("POST", "/users/shop/renew", {"token_sha256": hashlib.sha256(shop.token.encode()).hexdigest()}).ok().json()
        assert is_announced()
        (folder / "user.pem").write_text(lost["issued"]["certificate"])
        (folder / "user.key").chmod(0o640)
        shop.quorate("user renew shop --lifetime 365d")
        wait_until("the renewal on every node", lambda: not is_announced())
        assert (folder / "user.key").stat().st_mode & 0o777 == 0o640
        assert unchanged("token", "s3.env", "user.pem") == [True, True, False]
        assert validity(shop) == validity(before) == VALID and get(by_token, "/") == OK
    with step("it repairs stale addresses and the CA"):
        for name in ("user.json", "env", "s3.env"):
            (folder / name).write_text((folder / name).read_text().replace(shared[1].host.address, "old.invalid"))
        (folder / "ca.pem").write_text("")
        admin.quorate("user renew shop --to shop")
        assert all(unchanged("user.json", "env", "s3.env", "ca.pem"))
    admin.fails(f"quorate user renew shop --to {admin.folder}", "not a folder of shop")
    shop.fails(f"quorate user renew admin --to {admin.folder}", "need the grant `admin`")
    shop.quorate("user rotate shop")
    assert validity(before) == ENDED
    admin.fails("quorate user renew shop --to before", "not valid any more")


def test_a_grant_ends_with_its_instance_unless_it_is_kept(shared):
    former = shared.add_user("former", "redis@cache", "read:redis@cache:a*", "redis@cache2")
    for flag in ("--keep-grants", ""):
        assert "former" in shared.quorate("redis create cache --maxmemory 16M 2>&1")
        assert former.redis(instance="cache").set("session", 1)
        assert "former" in shared.quorate(f"redis delete cache --yes {flag} 2>&1")
    assert [it["grants"] for it in shared.admin.json("user list") if it["name"] == "former"] == [["redis@cache2"]]
    assert "note" not in shared.quorate("redis create cache --maxmemory 16M 2>&1")
    assert "WRONGPASS" in refusal(former.redis(instance="cache").get, "session")
    assert shared.quorate("redis delete cache --yes") == "deleted cache\n"


def test_actions_are_audited_without_secrets(shared, app):
    saver = shared.add_user("saver", "backup")
    saver.quorate("backup --to all.backup --unencrypted-secrets --allow-incomplete")
    app.fails("quorate backup --to none.backup", "grant `backup`")
    shared.quorate("user remove saver")
    done = {(it["user"], it["action"]) for it in audit_log(shared[1]) if it["outcome"] == "200"}
    assert {("admin", "POST /users/app " + " ".join(APP)), ("admin", "DELETE /users/saver")} <= done
    assert {("saver", "GET /backup/records"), ("saver", "GET /backup/services/etcd")} <= done
    text = str(audit_log(shared[1])) + shared.quorate("user list --json") + "".join(node.log.read() for node in shared)
    assert not any(secret in text for secret in (app.token, app.s3_key[1], "PRIVATE KEY"))


def test_a_restored_cluster_has_its_users(shared):
    owner, saver = shared.add_user("owner", "files"), shared.add_user("archivist", "backup")
    repository = f"{owner.home}/backups --password-file {owner.home}/password"
    owner.shell("echo sesame >password; echo mine >mine; quorate fs put mine /user/owner/mine")
    for target in ("--repository backups", "--to file"):
        saver.fails(f"quorate backup {target}", "--unencrypted-secrets")
    saver.quorate(f"backup --repository {repository}")
    saver.fails(f"quorate restore --repository {repository} --path /user --as /taken", "grant `admin`")
    with Cluster(1, init=f"--from {repository}", healthy=False) as new:
        eventually(lambda: new.quorate("fs ls /"))
        new.quorate(f"restore --repository {repository} --finish")
        assert with_token(new, owner.token).webhdfs().get("/user/owner/mine") == b"mine\n"


def test_keys_in_a_file_are_named():
    with Cluster(1) as cluster:
        node, keys = cluster[1], cluster[1].dir / "s3.keys"
        for name in ("web", "plain"):
            cluster.add_user(name, "s3:photos")
        with faults.stopped(node):
            # This code says that nothing was sent.
            cluster.admin.through(node).fails("quorate invite", code=69)
            keys.touch(0o600)
            keys.write_text("FIRST only-for-this-test web photos\nOTHER only-for-this-test other\nSECOND only-for-this-test web\n")
            node.configure({"files.s3.keys": keys})
        cluster.wait_until_healthy()
        named = f"FIRST, SECOND in the file {keys} on n1"
        assert named in cluster.quorate("user revoke web s3 2>&1") and named in cluster.quorate("user remove web 2>&1")
        cluster.admin.fails("quorate user remove web", named)
        assert "warning" not in cluster.quorate("user remove plain 2>&1")


def test_the_recovery_secret_is_replaced_only_on_request():
    def secret_id():
        return admin.json("backup authority show")["secret_id"]

    with Cluster(1) as cluster:
        admin, keep = cluster.admin, "quorate backup authority keep --recovery-secret-file secret"
        admin.shell(keep)
        first = secret_id()
        admin.shell(f"{keep}; rm secret")
        admin.fails(keep, "--replace")
        assert admin.request("PUT", "/backup/authority", {"key": [7] * 32}).status == 409
        assert secret_id() == first and not (admin.home / "secret").exists()
        assert f"{first} is replaced" in admin.shell(f"{keep} --replace 2>&1") and secret_id() != first
        assert f"recovery secret {secret_id()}" in admin.quorate("authority rotate 2>&1")


@pytest.mark.parametrize("service", ["files", "zookeeper"])
def test_a_granted_path_that_cannot_be_made_fails_the_command_and_keeps_the_credentials(shared, tmp_path, service):
    admin, grant, names = shared.admin.but(home=tmp_path), f"{service}:/blocked/{{}}".format, [f"{service}-added", f"{service}-applied"]
    (tmp_path / "users.toml").write_text(f'credentials = "."\n[users.{names[1]}]\ngrants = ["{grant(names[1])}"]\n')
    again = f"quorate user grant {names[0]} '{grant(names[0])}'"
    with admin.zookeeper() as client:
        client.create("/blocked", ephemeral=True) if service == "zookeeper" else admin.webhdfs().put("/blocked", b"")
        admin.fails(f"quorate user add {names[0]} --grant {grant(names[0])}", "has the credentials", again, code=1)
        admin.fails(again, "directories and znodes", code=1)
        for _ in range(2):
            admin.fails("quorate apply users.toml", f"directories and znodes of {names[1]}", code=1)
        client.delete("/blocked") if service == "zookeeper" else admin.quorate("fs rm /blocked")
    admin.shell(f"{again}; quorate apply users.toml")
    for name in names:
        admin.quorate(f"{'fs' if service == 'files' else 'zk'} ls /blocked/{name} --cluster {name}")
