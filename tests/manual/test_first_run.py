"""A newcomer's first hour, with `quorate up` or a single `serve`: default ports, commands without flags, common mistakes, and the dashboard."""

import json
import shutil
import socket

import pytest

from tests.harness import ROOT, background, eventually, expect_error, faults, run, tools, wait_until
from tests.harness.browser import Browser

from .private import resolve

CONFIG = (ROOT / "packaging/serve.toml").read_text().replace("/var/lib/quorate", "data")
# Commands would find the default directory without asking the default port.
UP = "quorate up --dir data"
# Whether any table on the page is wider than its card.
CLIPPED = "[...document.querySelectorAll('.members, .members td')].some((e) => e.scrollWidth > e.parentNode.clientWidth + 1)"


def test_the_printed_commands_work_after_ports_have_moved(terminal):
    with socket.create_server(("127.0.0.1", 2182)), socket.create_server(("127.0.0.1", 8080)), terminal.up(UP) as cluster:
        text = cluster.log.read()
        assert "port 2182 is in use" in text and "port 8080 is in use" in text and "127.0.0.1:2379" in text
        run("env", f"PATH={terminal.path}", "sh", "-ec", text.split("another terminal:\n")[1].split("Ctrl-C")[0], cwd="/")
        assert len(json.loads(terminal.quorate("status --json"))["nodes"]) == 3


def test_status_and_doctor_find_the_cluster(terminal):
    terminal.quorate("status", "no node answers at 127.0.0.1:8080", 69)
    with terminal.up(UP) as cluster:
        terminal.quorate("doctor", "node 3 runs as process")
        terminal.quorate("top --rounds 1", "n3")
        for fault in (faults.frozen, faults.killed):
            with fault(cluster[1]):
                eventually(lambda: terminal.quorate("status", "no answer from 127.0.0.1:8080"))


def test_status_and_doctor_find_an_installed_node(terminal):
    terminal.write("/etc/quorate/serve.toml", CONFIG.replace('"data"', f'"{terminal.dir}/data"').replace(":8080", ":9999"))
    terminal.quorate("format --dir data --node 1")
    terminal.quorate("doctor", "node 1 of 1 members")
    with terminal.serving("quorate serve --config /etc/quorate/serve.toml"):
        eventually(lambda: terminal.quorate("status"))
        terminal.quorate("doctor", "node 1 runs as process")


def test_admin_ports_take_host_names(terminal):
    """The certificate is valid for the name, but not for the address behind it."""
    resolve({"node1.test": "127.0.0.9"})
    terminal.quorate("certs --hosts node1.test")
    terminal.quorate("format --dir data --node 1")
    tls = '[admin_tls]\ncertificate = "certs/n1.pem"\nkey = "certs/n1.key"\nclient_certificate = "none"\n'
    terminal.write("serve.toml", CONFIG.replace("127.0.0.1:8080", "127.0.0.9:8080") + tls)
    terminal.run("export QUORATE_ADMIN_CA=certs/ca.pem")
    with terminal.serving("quorate serve --config serve.toml"):
        eventually(lambda: terminal.quorate("status --cluster node1.test:8080"))
        for line in ("status --via", "backup --to backup --cluster"):
            terminal.quorate(f"{line} node1.test:8080")
        terminal.quorate("status --cluster 127.0.0.9:8080", "not valid for name", 1)
        terminal.quorate("zk --servers localhost:2181 ls /", "zookeeper")


def test_zk_authenticates_and_sets_acls(terminal):
    with terminal.up(f"{UP} --nodes 1"):
        terminal.quorate("zk create --acl auth::cdrwa /private hello", "needs --user", 1)
        terminal.quorate("zk --user ann:secret create --acl auth::cdrwa /private hello")
        terminal.quorate("zk get /private", "pass --user", 1)
        terminal.quorate("zk --user ann:wrong get /private", "not allowed", 1)
        terminal.run("export QUORATE_ZK_USER=ann:secret")
        terminal.quorate("zk lock /private -- true")
        acl = terminal.quorate("zk get-acl /private", "digest:ann:").strip()
        terminal.quorate(f"zk set-acl /private {acl} -v 7", "version", 1)
        terminal.quorate(f"zk set-acl /private {acl},world:anyone:r -v 0", "aversion 1")
        terminal.quorate("zk --user bob:other get /private", "hello")
        terminal.quorate("zk --user bob:other set /private bye", "not allowed", 1)


def test_mistakes_are_named(terminal):
    for line in ("kv --servers 127.0.0.1,2379 get k", "zk --servers 127.0.0,1:2181 ls", "member add a:1,b:2", "status --via a:1,b:2"):
        terminal.quorate(line, "comma", 64)
    for right, wrong, cause in (("1:7400", "1,7400", "comma"), ("0.1:2181", "0,1:2181", "comma"), ("data_dir", "datadir", "did you mean `data_dir`")):
        terminal.write("serve.toml", CONFIG.replace(right, wrong))
        terminal.quorate("serve --config serve.toml", cause, 78)
    terminal.quorate("certs --hosts a.test,10.0.0.2")
    terminal.quorate("certs --hosts a.test,10.0.0.2,c.test", "n3.pem")
    terminal.quorate("certs --clients app", "app.pem")
    terminal.quorate("certs --hosts a.test,b.test", "n2.pem is not valid for b.test", 64)


def test_a_lost_majority_is_logged_and_named(terminal):
    with terminal.up(UP) as cluster:
        leader = cluster.leader()
        before = leader.log.read()
        assert "became leader" in before
        for follower, fault in zip(cluster.others(leader), (faults.killed, faults.frozen), strict=True):
            assert "following a new leader" in follower.log.read()
            faults.lasting(fault, follower)
        wait_until("the leader to step down", lambda: "stepped down as leader" in leader.log.read().removeprefix(before))
        done = terminal.run("quorate kv --timeout 3 put k v", code=None)
        assert done.returncode != 0 and "no leader (1 of 3 servers answered)" in done.stderr


def test_a_rejected_node_says_why(terminal):
    """A replaced disk and a second node with the same id look alike: a known id with a new data directory."""
    with terminal.cluster() as cluster:
        node = cluster.others(cluster.leader())[-1]
        own_id = node.status()["cluster"]
        terminal.write("new.toml", node.config_file.read_text().replace(str(node.dir), f"{terminal.dir}/new"))
        node.kill()
        for cluster_id, cause, remark in ((own_id, "If the disk was replaced", "is rejected by"), ("7", "different clusters", "refuse each other")):
            expect_error(cause)
            terminal.quorate(f"format --dir new --node {node.id} --cluster-id {cluster_id}")
            with terminal.serving("quorate serve --config new.toml", cause):
                terminal.quorate("status", remark, code=None)
            shutil.rmtree(terminal.dir / "new")


@pytest.mark.needs(tools.CHROMIUM)
@pytest.mark.slow
def test_the_dashboard_shows_what_matters(terminal):
    with terminal.up(UP) as cluster, Browser() as browser, browser.page() as page:
        leader = cluster.leader()
        victim = cluster.others(leader)[-1]
        page.go(f"http://{leader.address('admin')}/#raft")
        victim.kill()

        def has_slept_long():
            return all(follower["heard_ms"] > 6000 for node in cluster.others(victim) for group in node.groups().values() for follower in group["followers"])

        eventually(lambda: cluster.quorate("status"))
        wait_until("all groups to hibernate", has_slept_long)
        page.wait("one red link", "document.querySelectorAll('.link.silent').length === 1 && document.querySelector('.link.asleep')")
        terminal.quorate("kv put greeting hello")
        page.wait("the busy group", "document.querySelector('#groups-shown [aria-pressed=true]').textContent === 'etcd'")
        for width in (360, 800, 1024, 1200):
            page.resize(width, 900)
            assert not page.run(CLIPPED), f"figures are clipped at {width} pixels"
        page.run("location.hash = '#cluster'")
        for part in ("127.0.0.1:2181", "127.0.0.1:2379", leader.status()["version"], " elections.", f"{victim} does not answer"):
            page.wait(part, f"document.querySelector('#page-cluster').textContent.includes('{part}')")
        assert not page.problems


def test_nodes_that_start_at_once_keep_their_pids(terminal):
    """The first node starts without a majority, so its command is still waiting when the others run."""
    with terminal.cluster() as cluster:
        before = cluster[1].pid
        cluster.kill()
        starts = [background(terminal.run, "quorate node start 1")]
        wait_until("the first node's pid", lambda: cluster[1].pid != before)
        starts += [background(terminal.run, f"quorate node start {id}", None) for id in (2, 3, 3)]
        assert sorted(start.result().returncode == 0 for start in starts) == [False, True, True, True]
        cluster.find_nodes()
        assert [node.pid for node in cluster] == [node.status()["pid"] for node in cluster]


@pytest.mark.needs(tools.CHROMIUM)
@pytest.mark.slow
def test_workers_are_summarized_on_every_node(terminal):
    with terminal.up(f"{UP} --workers 2") as cluster:
        cluster.down()
    with terminal.up(f"{UP} --workers 12 --racks 3") as cluster, Browser() as browser, browser.page() as page:
        assert [node.is_worker for node in cluster] == [False] * 3 + [True] * 12
        assert "\nworker " not in terminal.quorate("status --cluster data --strict", "Workers: 12 of 12 serve, in 3 racks")
        faults.lasting(faults.frozen, cluster[8])
        for admin in (cluster[1].address("admin"), cluster[4].address("admin")):
            eventually(lambda at=admin: terminal.quorate(f"status --via {at}", "11 of 12 serve", code=None))
            page.go(f"http://{admin}/")
            page.wait("the dead worker", "document.querySelector('#headline').textContent === 'Worker n8 does not answer.'")
            assert page.run("document.querySelectorAll('#workers tbody tr').length") == 1
        terminal.quorate("status --cluster data --strict", "n8      down   r2", code=1)
        terminal.quorate("top --cluster data --rounds 1", "11 of 12 workers answer")
        assert not page.problems
