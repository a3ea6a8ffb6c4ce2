"""The console of a user without the grant `status`, and pages that must not show changed data or a stale state."""

import json

import pytest

from tests.access.issuer import OPENSSL, Issuer
from tests.harness import Cluster, faults, tools, wait_until
from tests.redis.chains import retry

from .pages import allow_failed_requests, check_layout, choose_znode, wait_for_texts

pytestmark = pytest.mark.needs(tools.CHROMIUM)
AT_LOGIN = "location.pathname === '/dashboard/login'"
LINKS = "[...document.querySelectorAll('nav.pages a')].filter((it) => it.checkVisibility()).map((it) => it.textContent)"


@pytest.fixture(scope="module")
def shared():
    with Cluster(1, config={"dashboard_edits": "admins"}) as cluster:
        yield cluster


@pytest.mark.needs(tools.ETCDCTL)
def test_a_user_sees_the_own_folder_and_how_to_connect_and_nothing_else(shared, console):
    s3 = shared.admin.s3()
    for bucket, key in (("photos", "ann/cat"), ("photos", "bob/dog"), ("private", "a")):
        s3.create_bucket(Bucket=bucket)
        s3.put_object(Bucket=bucket, Key=key)
    shared.quorate("redis create cache --maxmemory 16M --replicas 1")
    shared.quorate("zk create /ann")
    ann = shared.add_user("ann", "s3:photos/ann/", "redis@cache", "read:etcd:/ann/", "zookeeper:/ann", "files:/user/ann", "jobs", "guests")
    retry(ann.redis(instance="cache").ping)
    ann.quorate("fs mkdir /user/ann/notes")
    audited = console.audit()
    console.become(ann)
    console.sees("#access", "ann.cache")
    assert console.run(LINKS) == ["Your access", "ZooKeeper", "etcd", "Redis", "Files", "S3", "Jobs"] and not console.problems
    check_layout(console)
    commands = console.run("[...document.querySelectorAll('#access td:last-child')].map((it) => it.textContent)")
    printed = [ann.shell(f"cd {ann.folder} && . ./env && {it}") for it in commands if "aws" not in it]
    assert len(printed) == 6 and "PONG\n" in printed
    console.click("#access a[href^='#s3']")
    wait_for_texts(console, "#s3-list .name", "cat")
    console.begin("Delete ann/cat")
    assert console.confirm()[0] and s3.list_objects_v2(Bucket="photos")["KeyCount"] == 1
    console.run("location.hash = 's3'")
    wait_for_texts(console, "#s3-list a", "photos")
    console.click("#s3-list a")
    wait_for_texts(console, "#s3-list a", "photos/ann/")
    console.run("location.hash = 'nodes'")
    console.wait("her first page", "document.getElementById('access').checkVisibility()")
    assert {ann.request("GET", f"/dashboard/{it}").status for it in ("stream", "settings", "clients/all", "s3/private")} == {403}
    assert console.audit() == audited
    wait_until("her deletion in the access log", lambda: "DELETE" in shared.quorate("audit --user ann"))


def test_keys_znodes_files_instances_and_jobs_are_shown_as_far_as_the_grants_reach(shared, console):
    def turn(fragment, selector, *texts):
        console.run(f"location.hash = '{fragment}'")
        wait_for_texts(console, selector, *texts)
        assert "foreign" not in console.text("main")
        check_layout(console)

    shared.admin.shell("""quorate kv put /a-foreign 1; quorate kv put /eve/a own; quorate zk create /foreign; quorate fs mkdir /foreign
        for name in own foreign; do quorate redis create $name --maxmemory 16M --replicas 1; done""")
    eve = shared.add_user("eve", "read:etcd:/eve/", "zookeeper:/apps/eve", "files:/eve", "redis@own", "jobs")
    eve.shell("quorate zk create /apps/eve/config own; echo own | quorate fs put - /eve/in")
    shared.admin.shell("quorate zk create /apps/foreign; quorate mr run --mapper cat --reduces 0 --input /eve/in --output /foreign/out")
    eve.quorate("mr run --mapper 'echo remark >&2' --reduces 0 --input /eve/in --output /eve/out")
    console.become(eve)
    turn("keys", "#keys button", "/eve/a")
    console.click("#keys button")
    console.sees("#key pre", "own")
    turn("znodes/%2Fapps%2Feve%2Fconfig", "#znode pre", "own")
    assert console.text("#znode-tree").split() == ["▾", "/", "▾", "apps", "▾", "eve", "config"]
    turn("files", "#files-content a", "/eve", "/user/eve")
    turn("files/eve/in", "#files-content pre", "own\n")
    turn("redis", "#redis-named b", "own")
    turn("jobs", "#jobs-list td[data-label=User]", "eve")
    console.tab.select_option("#jobs-attempt", index=1)
    console.sees("#jobs-log", "remark")
    assert not console.problems
    for path, status in (("keys/0/", 403), ("key/0/%2Fa-foreign", 403), ("keys/0/%2Feve%2F?from=Lw", 400), ("znodes/apps/foreign", 403),
                         ("webhdfs/v1/?op=LISTSTATUS", 403), ("webhdfs/v1/eve/%2E%2E/foreign?op=LISTSTATUS", 404), ("watches/keys/%2Feve%2F", 403)):
        assert eve.request("GET", f"/dashboard/{path}").status == status, path
    assert "leases" not in eve.request("GET", "/dashboard/keys/0/%2Feve%2F").json()


def test_the_url_names_the_job_and_a_log_that_is_empty_or_refused_says_so(shared, console):
    shared.admin.shell("echo a | quorate fs put - /line")
    first, second = (shared.admin.json(f"mr run --mapper cat --reduces 0 --input /line --output /copy{it}")["id"] for it in "12")
    console.open("jobs")
    for job in first, second:
        console.click("#jobs-list a", f"Job {job}")
        console.sees("#jobs-title", f"Job {job}")
    console.run("history.back()")
    console.sees("#jobs-title", f"Job {first}")
    console.tab.focus("#jobs-attempt")
    console.press("ArrowDown")
    console.sees("#jobs-log", "written nothing")
    console.become(shared.add_user("watcher", "status"))
    console.open("jobs")
    console.wait("the timeline", "document.querySelector('#jobs-timeline a')?.dispatchEvent(new Event('click')) === true")
    console.sees("#jobs-log .error", "needs the grant")


def test_redis_clients_and_the_data_of_instances_are_counted(shared, console):
    shared.quorate("redis create large --maxmemory 32M --replicas 1")
    clients = [shared.admin.redis(instance="large") for _ in range(3)]
    for number, client in enumerate(clients):
        retry(client.set, number, bytes(1 << 20))
    console.open("cluster")
    console.wait("three clients", "Number(document.querySelector('#nodes td[data-label=Clients]').textContent) >= 3")
    console.wait("3 MiB", "/other instances\\s+3\\.\\d\\sMiB/.test(document.getElementById('capacity').innerText)")
    console.open("clients")
    console.sees("#usage", "redis@large")
    console.open("redis")
    console.begin("Change large")
    console.sees("dialog", "refuses writes")
    console.close()


def test_json_is_only_indented(shared, console):
    stored = '{"id":1234567890123456789,"a":[10.50, 1e400,{}],"id":"x, \\"{y}\\": \\u00e4"}'
    with shared.admin.zookeeper() as client:
        client.create("/numbers", stored.encode())
    console.open("znodes")
    choose_znode(console, "/numbers")
    lines = ["{", '  "id": 1234567890123456789,', '  "a": [', "    10.50,", "    1e400,", "    {}", "  ],", '  "id": "x, \\"{y}\\": \\u00e4"', "}"]
    assert console.text("#znode pre").splitlines() == lines


def test_the_url_names_the_znode_and_the_tree_is_read_again_on_return(shared, console):
    shared.quorate("zk create /tree")
    console.open("znodes")
    choose_znode(console, "/tree")
    console.run("location.hash = 'cluster'")
    shared.quorate("zk create /tree/later")
    console.run("history.back()")
    console.sees("#znode-tree", "later")
    assert console.text("#znode h2") == "/tree"


def test_a_chosen_key_comes_into_view_whatever_its_name(shared, console):
    shared.admin.shell("quorate kv put .. dots && for n in $(seq 40); do quorate kv put key$n $n; done")
    console.open("keys")
    console.submit("#keys-prefix", "..")
    wait_for_texts(console, "#keys button", "..")
    console.submit("#keys-prefix", "")
    console.sees("#keys", "key40")
    console.click("#keys button", "..")
    console.sees("#key pre", "dots")
    console.wait("the value in view", "document.querySelector('#key pre').getBoundingClientRect().top < innerHeight")


def test_the_audit_log_names_an_edit_and_its_outcome(console):
    console.open("audit")
    edit = json.dumps({"act": "create_znode", "path": "/twice", "data": ""})
    for _ in range(2):
        console.run(f"import('/dashboard/edits.js').then((it) => it.send({edit}))")
    assert [(it["action"], it["outcome"]) for it in console.audit()[-2:]] == [("POST /dashboard/edits create_znode /twice", it) for it in ("200", "409")]
    console.open("audit")
    console.sees("#audit", "created the znode /twice")


def test_a_tab_follows_the_login_and_logout_of_another(shared, console):
    def in_other_tab(user):
        console.run(f"void (window.other = open({json.dumps(user.quorate('dashboard').strip())}))")

    console.open("cluster")
    in_other_tab(shared.add_user("bob", "status"))
    console.sees("#account span", "bob")
    with console.tab.context.pages[-1] as other:
        other.click("#account button")
        console.wait("the login", AT_LOGIN)
    assert console.run("fetch('/users', { headers: { 'x-quorate-session-key': '' } }).then((it) => it.headers.get('www-authenticate'))") is None


@pytest.mark.slow
def test_a_page_leads_to_the_login_when_its_credential_expires(shared, console, tmp_path):
    shared.quorate(f"user add brief --grant s3:photos --expires 8s --to {tmp_path}/brief")
    console.become(shared.admin.but(name="brief").with_folder(tmp_path / "brief"))
    console.wait("the login", AT_LOGIN)


@pytest.mark.needs(OPENSSL)
@pytest.mark.slow
def test_a_session_of_an_issuer_opens_the_dashboard_until_it_expires(shared, console, tmp_path):
    issuer = Issuer(tmp_path)
    shared.add_user("guest", "status")
    shared.quorate("fs ls /")
    shared.admin.shell(f"quorate issuer add ci {issuer.flags}; quorate user trust guest ci sub=job")
    login = f"login guest --token-file {issuer.token_file()} --to {tmp_path}/guest"
    # The first session waits for the cluster's keys.
    shared.quorate(login)
    console.go(shared.quorate(f"{login} --lifetime 15s >/dev/null && quorate dashboard --cluster {tmp_path}/guest").strip())
    console.sees("body:has(#nodes .pill) #account span", "guest")
    console.open("files")
    console.sees("#files-content", "the grant `files`")
    console.wait("the login", AT_LOGIN)


def test_the_title_and_the_headline_do_not_outlast_the_node(shared, console):
    console.open("cluster")
    with faults.frozen(shared[1]):
        console.wait("the title", "document.title.startsWith('no connection')")
        console.run("dispatchEvent(new Event('resize'))")
        assert "not known" in console.text("#headline") and console.text("#health") == "no connection"
    console.wait("the node's return", "!document.title.startsWith('no connection')")
    allow_failed_requests(console)
