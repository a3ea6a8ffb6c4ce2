"""The actions on users, Redis instances, settings, nodes and backups, and the pages that report what has happened."""

import json
import re

import pytest

from tests.access.authority import OPENSSL
from tests.access.issuer import AUDIENCE, Issuer
from tests.access.probes import with_token
from tests.backup.targets import BUCKET, second_quorate
from tests.harness import ROOT, Cluster, expect_error, tools, wait_until
from tests.redis.chains import retry
from tests.workloads import STORES, Loads

from .guards import replay_changes
from .pages import MARKUP, wait_for_texts

pytestmark = [pytest.mark.release, pytest.mark.needs(tools.CHROMIUM, OPENSSL)]


@pytest.fixture(scope="module")
def shared():
    with Cluster(1, 1) as cluster:
        yield cluster


def manage_users(console):
    def shop():
        return next((it for it in console.get("/users") if it["name"] == "shop"), {})

    odd = f"etcd:/{MARKUP} it's/"
    console.open("users")
    console.refused("Add a user", "a name starts with a letter", name=MARKUP)
    console.refused("Add a user", "nonsense", name="shop", grants="nonsense")
    shown = console.act("Add a user", name="shop", grants=f"{odd}\nredis:shop:*\n", inherit=True)
    assert shop()["grants"] == [odd, "redis:shop:*"]
    token = (console.home / "shop/token").read_text().strip() if console.uses_shell else re.findall(r"\b[0-9a-f]{64}\b", shown)[0]
    user = with_token(console.cluster, token)
    assert user.request("GET", "/metrics").status == 403
    console.sees("#users", odd)
    console.check()
    console.act("Give shop further grants", grants="status")
    assert user.request("GET", "/metrics").status == 200
    console.sees("#users", "status")
    console.act("Take a grant from shop", grant=odd)
    assert shop()["grants"] == ["redis:shop:*", "status"]
    shown = console.act("Add an S3 key for shop")
    assert shop()["access_keys"][0] in shown
    console.act("End an S3 key of shop")
    assert not shop()["access_keys"]
    console.begin("Remove shop", confirmation="sho")
    assert console.run("document.querySelector('dialog [type=submit]').disabled")
    console.close()
    console.act("Remove shop", confirmation="shop")
    assert user.request("GET", "/metrics").status == 401
    console.refused("Remove admin", "last user", confirmation="admin")


def manage_issuers(console):
    issuer = Issuer(console.home / "issuer")
    keys = (issuer.folder / "jwks.json").read_text()
    (console.home / "JWKS_FILE").write_text(keys)
    console.cluster.quorate(f"user add job --inherit --to {console.home}/job")
    login = f"quorate login job --token-file {issuer.token_file(sub=MARKUP)} --to session"
    console.open("users")
    console.refused("Add an issuer", "https://", name="ci", url="issuer.example")
    console.act("Add an issuer", name="ci", url=issuer.url, audience=AUDIENCE, jwks=keys)
    console.sees("#issuers", "1, from a file")
    console.refused("Let job trust an issuer", "CLAIM=VALUE", issuer="ci", claims="sub")
    console.act("Let job trust an issuer", issuer="ci", claims=f"sub={MARKUP}")
    console.sees("#users", f"trusts ci sub={MARKUP}")
    console.check()
    console.user.shell(login)
    session = with_token(console.cluster, (console.home / "session/token").read_text().strip())
    assert session.request("GET", "/grants").status == 200
    console.act("End the sessions of job")
    assert session.request("GET", "/grants").status == 401
    console.act("Remove a trust rule of job")
    console.user.fails(login, "quorate")
    console.act("Remove the issuer ci", confirmation="ci")
    console.sees("#issuers", "There is none")
    console.cluster.quorate("user remove job")


def manage_redis_instances(console):
    def cache():
        return [it[key] for it in console.get("/redis/instances") if it["name"] == "cache" for key in ("name", "maxmemory", "policy", "durability")]

    console.open("redis")
    console.refused("Create a Redis instance", "name", name=MARKUP)
    console.act("Create a Redis instance", name="cache", mebibytes="32", replicas="1", durability="memory")
    assert cache() == ["cache", 32 << 20, "noeviction", "memory"]
    retry(console.user.redis(instance="cache").set, "key", "value")
    console.open("cluster")
    console.sees("a.card[href='#redis']", "Keys: 1,")
    console.open("redis")
    console.act("Change cache", mebibytes="48", policy="allkeys-lru")
    assert cache() == ["cache", 48 << 20, "allkeys-lru", "memory"]
    console.sees("#redis-named", "allkeys-lru")
    console.act("Change cache", shards="2")
    wait_until("two shards", lambda: len(console.get("/redis/instances")[0]["shards"]) == 2)
    assert retry(console.user.redis(instance="cache").get, "key") == b"value"
    console.act("Delete cache", confirmation="cache")
    assert not cache()


def manage_settings(console):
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


def manage_nodes(console):
    console.open("nodes")
    token = console.act("Invite hosts", role="worker", uses="2", hours="1").removesuffix("Close").split()[-1]
    new = console.cluster.join("worker", token=token).id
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
    expect_error("was removed from the cluster")
    console.act(f"Remove n{new}", confirmation=f"n{new}")
    console.sees("#all-nodes-note", "of 2 nodes")
    console.cluster.forget(console.cluster[new])


def manage_backups(console):
    def runs():
        return list(console.get("/backup/schedule")["runs"])

    repository = console.home / MARKUP
    (console.home / "PASSWORD_FILE").write_text("open sesame")
    console.open("backups")
    console.refused("Schedule backups", "password", repository=str(repository))
    console.refused("Schedule backups", "like 30m", repository=str(repository), every="often")
    command = console.begin("Schedule backups", repository="s3://a/b", password="open sesame", secretKey="open sesame")
    console.close()
    assert "sesame" not in command, command
    console.act("Schedule backups", repository=str(repository), password="open sesame", every="6h", at="02:17", weekly="0")
    schedule = console.get("/backup/schedule")
    assert (schedule["repository"], schedule["every_s"], schedule["keep"]["daily"]) == (str(repository), 6 * 3600, 7), schedule
    wait_until("the first run", runs)
    console.act("Take a backup now")
    wait_until("the second run", lambda: len(runs()) == 2)
    assert not any(run["error"] for run in runs()), runs()
    console.sees("#backup-runs", runs()[0]["backup"])
    console.sees("#backup-schedule", MARKUP)
    console.check()
    console.refused("Replace the schedule", "not the password", password="open sesam")
    console.act("Replace the schedule", password="open sesame", every="2d")
    schedule = console.get("/backup/schedule")
    assert (schedule["every_s"], schedule["at_s"]) == (2 * 86_400, 2 * 3600 + 17 * 60), schedule
    console.act("Remove the schedule")
    assert console.get("/backup/schedule") is None
    assert "sesame" not in json.dumps(console.audit())


@pytest.mark.parametrize("uses_shell", [False, True], ids=["submitted", "as the command shown"])
@pytest.mark.parametrize("manage", [manage_users, manage_issuers, manage_redis_instances, manage_settings, manage_nodes, manage_backups])
def test_actions_work_and_are_guarded(console, manage, uses_shell):
    console.uses_shell = uses_shell
    manage(console)
    replay_changes(console)


def test_a_dialog_warns_of_what_the_cluster_cannot_give(shared, console):
    def warning(title, **values):
        console.begin(title, **values)
        text = console.run("document.querySelector('dialog [role=status]').textContent")
        console.close()
        return text

    console.open("settings")
    assert "2 of the 9 nodes" in warning("Set files.replication", value="9") and not warning("Set files.replication", value="2")
    assert "fewer than three" in warning("Set voters", value="2")
    shared.quorate("redis create pair --maxmemory 16M --replicas 2")
    console.open("nodes")
    wait_until("the warning", lambda: "pair" in warning("Drain n2"))
    shared.quorate("redis delete pair --yes")


def test_backups_are_scheduled_to_s3(console):
    with second_quorate() as target:
        key, secret = target.keeper.s3_key
        console.open("backups")
        console.act("Schedule backups", repository=f"s3://{BUCKET}/site", password="open sesame", endpoint=target.variables["AWS_ENDPOINT_URL"],
                    accessKey=key, secretKey=secret, ca=target.keeper.ca.read_text())
        console.sees("#backup-runs", "verified")
        assert target.sizes("site/") and secret not in console.text("main") + json.dumps(console.audit())
        console.act("Remove the schedule")


def test_pages_and_buttons_name_the_missing_grant(shared, console):
    console.become(shared.add_user("watcher", "status"))
    for page, problem, grant in (("s3", "s3", "s3"), ("users", "users", "admin"), ("nodes", "invitations", "members"), ("audit", "audit", "admin")):
        console.open(page)
        console.sees(f"#{problem}-problem", f"“{grant}”")
    for page in ("s3", "redis", "nodes", "users", "settings"):
        console.open(page)
        buttons = f"[...document.querySelectorAll('#page-{page} button[aria-label]')]"
        console.wait("disabled buttons that name their grant", f"{buttons}.length && {buttons}.every((it) => it.disabled && it.title)")


def test_a_narrow_grant_suffices_until_it_is_revoked(shared, console):
    console.become(shared.add_user("keeper", "status", "members"))
    console.open("nodes")
    console.act("Invite hosts")
    shared.quorate("user revoke keeper members")
    console.refused("Invite hosts", "needs the grant `members`")


def test_the_overview_and_the_audit_log_show_what_was_done(admin, console):
    admin.shell(f"quorate user add erin; quorate user grant erin 'etcd:/{MARKUP}'")
    assert admin.request("POST", "/users/frank/grant", at=2).status == 409
    console.open("cluster")
    console.sees("#events", f"admin granted erin etcd:/{MARKUP}.")
    console.sees("#events", "frank", False)
    console.sees("#services", "S3")
    assert "Player" not in console.text("nav.pages")
    console.check()

    # More entries than a page holds, from a voter and a worker, are each shown once.
    for number in range(230):
        admin.request("DELETE", f"/users/paged-{number}", at=1 + number % 2)
    console.open("audit")
    console.sees("#audit", MARKUP, False)
    console.type("#audit-search", "paged-")
    console.sees("#audit", "/dashboard/", False)
    first = console.text("#audit")
    console.click("#audit-older")
    console.sees("#audit", "paged-0")
    numbers = re.findall(r"paged-(\d+)", first + console.text("#audit"))
    assert sorted(map(int, numbers)) == list(range(230)), numbers
    console.type("#audit-search", MARKUP)
    console.sees("#audit", f"granted erin etcd:/{MARKUP}")


def test_the_audit_page_finds_the_words_that_it_shows(admin, console):
    admin.shell("quorate user add gone; quorate user remove gone")
    console.open("s3")
    console.act("Create a bucket", name="photos")
    console.run("import('/dashboard/requests.js').then((it) => it.send('PUT', it.path`/dashboard/s3/${'photos/Résumé'}`, 'text')).then(() => 0)")
    for text, shown in (("Résumé", "uploaded photos/Résumé"), ("photos/", "uploaded photos/Résumé"), ("removed the user", "gone"), ("removed the user gone", "gone")):
        console.open("audit")
        console.sees("#audit", "created the bucket")
        console.type("#audit-search", text)
        console.sees("#audit", "created the bucket", False)
        console.sees("#audit", shown)


def test_the_access_log_is_searched_on_all_nodes_and_odd_names_stay_text(shared, console):
    shared.admin.s3().create_bucket(Bucket="odd")
    reader = shared.add_user("reader", "s3:odd")
    for node in (1, 2):
        reader.s3(node).put_object(Bucket="odd", Key=f"{MARKUP}\u202e\n'{node}")
    wait_until("both lines", lambda: shared.quorate("audit --user reader --path /odd/").count("PutObject") == 2)
    console.open("audit")
    console.type("#accesses-form [name=user]", "reader")
    console.submit("#accesses-form [name=path]", "/odd/")
    wait_for_texts(console, "#accesses .mono", *(f"PutObject /odd/{MARKUP}\\u{{202e}}\\u{{a}}'{node}" for node in (2, 1)))
    console.check()
    console.type("#accesses-form [name=failed]", True)
    console.click("#accesses-form button")
    console.sees("#accesses", "No line matches")


def test_the_requests_of_each_protocol_reach_its_chart(shared, console):
    def is_charted():
        history = console.get("/dashboard/history/600000/144")
        return wanted <= set(history["members"]["1"]) and "files.written" in history["workers"] and not history["unanswered"]

    wanted = {f"{name}.requests" for name in ("s3", "webhdfs", "redis", "etcd", "zookeeper")}
    with Loads(shared, STORES):
        wait_until("all services in the history", is_charted)
    console.open("redis")
    console.wait("the replicas on the voter and on the worker", "document.querySelectorAll('#redis-replicas .pill.good').length === 2")
    console.open("figures")
    for position in (1, 4):
        console.click(f"#ranges button:nth-child({position})")
        console.wait("the workers' line", "document.querySelectorAll('#plot-memory .curve[d^=M]').length === 2")
        for key in wanted:
            heights = f"document.getElementById('plot-{key}').querySelector('.curve').getAttribute('d').match(/ [\\d.]+/g)"
            console.wait(f"a line above 0 for {key}", f"{heights}?.some((y) => Number(y) < 150)")
    console.sees("#plot-memory svg", "−18 h")
    in_grafana = set(re.findall(r"quorate_s3_\w+", (ROOT / "packaging/monitoring/quorate-dashboard.json").read_text()))
    assert in_grafana and in_grafana <= set(re.findall(r"# TYPE (\w+) ", shared[1].get("/metrics")))
