"""The actions on users, Redis instances, settings, nodes and backups, checked against the command line and real clients."""

import json
import re
import shutil

from driver import MARKUP, Console
from secure_cluster import ADMIN, HOST, REDIS, Proof
from user_cluster import UserCluster


def users(console: Console) -> None:
    def shop() -> dict[str, list[str]]:
        return next((it for it in console.get("/users") if it["name"] == "shop"), {})

    odd = f"etcd:/{MARKUP} it's/"
    console.open("users")
    console.refused("Add a user", "a name starts with a letter", name=MARKUP)
    console.refused("Add a user", "nonsense", name="shop", grants="nonsense")
    shown = console.act("Add a user", name="shop", grants=f"{odd}\nredis:shop:*\n")
    assert shop()["grants"] == [odd, "redis:shop:*"]
    proof = Proof.of(console.cluster.dir / "shop") if console.uses_shell else Proof(re.findall(r"\b[0-9a-f]{64}\b", shown)[0])
    assert console.cluster.request(proof, ADMIN, "GET", "/metrics")[0] == 403
    console.sees("#users", odd)
    console.check_page()
    console.act("Give shop further grants", grants="status")
    assert console.cluster.request(proof, ADMIN, "GET", "/metrics")[0] == 200
    console.sees("#users", "status")
    console.act("Take a grant from shop", grant=odd)
    assert shop()["grants"] == ["redis:shop:*", "status"]
    shown = console.act("Add an S3 key for shop")
    assert shop()["access_keys"][0] in shown
    console.act("End an S3 key of shop")
    assert not shop()["access_keys"]
    console.begin("Remove shop", confirmation="sho")
    assert console.page.run("document.querySelector('dialog [type=submit]').disabled")
    console.close()
    console.act("Remove shop", confirmation="shop")
    assert console.cluster.request(proof, ADMIN, "GET", "/metrics")[0] == 401
    console.refused("Remove admin", "last user", confirmation="admin")


def redis_instances(console: Console) -> None:
    def cache() -> list[object]:
        return [it[key] for it in console.get("/redis/instances") for key in ("name", "maxmemory", "policy", "durability")]

    console.open("redis")
    console.refused("Create a Redis instance", "name", name=MARKUP)
    console.act("Create a Redis instance", name="cache", mebibytes="32", replicas="1", durability="memory")
    assert cache() == ["cache", 32 << 20, "noeviction", "memory"]
    ping = f'redis-cli --tls --cacert "$1/ca.pem" -h {HOST} -p {REDIS} --user admin.cache set key value'
    console.until("a write to the instance", lambda: console.cluster.run(console.user, ping).stdout == "OK\n")
    console.open("cluster")
    console.sees("a.card[href='#redis']", "Keys: 1,")
    console.open("redis")
    console.act("Change cache", mebibytes="48", policy="allkeys-lru")
    assert cache() == ["cache", 48 << 20, "allkeys-lru", "memory"]
    console.sees("#redis-named", "allkeys-lru")
    console.act("Delete cache", confirmation="cache")
    assert not cache()
    console.check_page()


def settings(console: Console) -> None:
    console.open("settings")
    console.refused("Set files.trash_ms", MARKUP, value=MARKUP)
    console.refused("Set voters", "at most 7", value="8")
    console.act("Set files.trash_ms", value="3d")
    assert console.get("/config")["files.trash_ms"] == 3 * 86_400_000
    console.type("#settings-filter", "files.trash_ms")
    console.sees("#settings", "3dcluster")
    console.sees("#settings", "not in use", False)
    console.act("Unset files.trash_ms")
    assert "files.trash_ms" not in console.get("/config")
    console.sees("#settings", "default")
    console.check_page()


def nodes(console: Console) -> None:
    cluster = console.cluster
    assert isinstance(cluster, UserCluster)
    known = set(console.get("/cluster")["workers"])
    console.open("nodes")
    token = console.act("Invite hosts", role="worker", uses="2", hours="1").removesuffix("Close").split()[-1]
    cluster.start("new", "join", token, "--port-offset", "1000")
    try:
        console.until("the new worker", lambda: cluster.is_healthy(ADMIN + 1000))
        [new] = set(console.get("/cluster")["workers"]) - known
        [invitation] = [it for it in console.get("/invitations") if it["role"] == "worker"]
        assert invitation["uses"] == 1
        console.act(f"Revoke the invitation {invitation['id']}")
        assert invitation not in console.get("/invitations")
        console.act(f"Drain n{new}")
        assert console.get(f"/drain/{new}")["draining"]
        console.act(f"Stop draining n{new}")
        assert not console.get(f"/drain/{new}")["draining"]
        console.act(f"Drain n{new}")
        console.sees("#all-nodes", "drained")
        console.act(f"Remove n{new}", confirmation=f"n{new}")
        console.sees("#all-nodes-note", f"of {len(known) + 1} nodes")
        console.check_page()
    finally:
        process = cluster.processes.pop()
        process.kill()
        process.wait()
        shutil.rmtree(cluster.dir / "new", ignore_errors=True)


def backups(console: Console) -> None:
    def runs() -> list[dict[str, str]]:
        return list(console.get("/backup/schedule")["runs"])

    repository = console.cluster.dir / f"{MARKUP} {console.uses_shell}"
    (console.cluster.dir / "PASSWORD_FILE").write_text("open sesame")
    console.open("backups")
    console.refused("Schedule backups", "password", repository=str(repository))
    console.refused("Schedule backups", "like 30m", repository=str(repository), every="often")
    command = console.begin("Schedule backups", repository="s3://a/b", password="open sesame", secretKey="open sesame")
    console.close()
    assert "sesame" not in command, command
    console.act("Schedule backups", repository=str(repository), password="open sesame", every="6h", at="02:17", weekly="0")
    schedule = console.get("/backup/schedule")
    assert (schedule["repository"], schedule["every_s"], schedule["keep"]["daily"]) == (str(repository), 6 * 3600, 7), schedule
    console.until("the first run", runs)
    console.act("Take a backup now")
    console.until("the second run", lambda: len(runs()) == 2)
    assert not any(run["error"] for run in runs()), runs()
    console.sees("#backup-runs", runs()[0]["backup"])
    console.sees("#backup-schedule", MARKUP)
    console.check_page()
    console.act("Replace the schedule", password="open sesame", every="2d")
    assert console.get("/backup/schedule")["every_s"] == 2 * 86_400
    console.act("Remove the schedule")
    assert console.get("/backup/schedule") is None
    assert "sesame" not in json.dumps(console.audit())
