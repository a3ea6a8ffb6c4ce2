"""An operator names a cluster once, and every command finds its ports. No cluster here has the usual ports."""

import pytest

from tests.harness import Cluster, LocalCluster, faults, wait_until

from .groups import follower

COMMANDS = [
    ("status", "Workers: 1 of 1 serve"),
    ("zk create /greeting hello", ""),
    ("zk get /greeting", "hello"),
    ("kv put greeting hello", ""),
    ("member list", "voter"),
    ("fs put - /text <<<'to be'", ""),
    ("hadoop fs -cat /text", "to be"),
    ("mr list", ""),
    ("guest list", ""),
    ("backup --to backup --unencrypted-secrets --allow-incomplete", "1 keys"),
    ("bench redis --duration 1 --warmup 0 --clients 1 --keys 10 --reads 100", ""),
    ("export redis --to dump.rdb", "dump.rdb"),
    ("config set files.trash_ms 0 hibernate_after_ms 0", ""),
]


@pytest.fixture(scope="module")
def local():
    """An address is enough only for a cluster without users."""
    with LocalCluster(workers=1) as cluster:
        yield cluster


def shell_with(cluster, name):
    return cluster.admin.but(folder=None, variables={"QUORATE_CLUSTER": name})


def run_commands(user, flags=""):
    for command, expected in COMMANDS:
        assert expected in user.quorate(f"{command} {flags} 2>&1"), command


def test_a_folder_gives_every_command_its_ports_and_credentials():
    with Cluster(voters=1, workers=1, hosts=False) as cluster:
        run_commands(shell_with(cluster, str(cluster.admin.folder)))
        shell_with(cluster, "").fails(f"quorate upgrade --cluster {cluster.admin.folder}", "--allow-downtime")
        site, link = cluster.quorate("dashboard").strip().split("/dashboard/login#link=")
        assert site == cluster.admin.url("admin")
        new = cluster.join("worker")
        with cluster.admin.but(certificate=None, token="").http() as browser:
            cookie = browser.request("POST", "/dashboard/session", headers={"X-Quorate-Link": link}).ok().headers["Set-Cookie"]
            assert "Secure" in cookie

            def settings():
                workers = browser.request("GET", "/cluster", headers={"Cookie": cookie.split(";")[0]}).ok().json().get("workers", {})
                return (workers.get(str(new.id), {}).get("status") or {}).get("settings", {}).get("from_cluster")

            wait_until("a new node with the cluster's settings", lambda: settings() == {"files.trash_ms": 0, "hibernate_after_ms": 0})


def test_any_admin_address_gives_every_command_its_ports(local):
    operator, worker = shell_with(local, local[2].address("admin")), local[4].address("admin")
    run_commands(operator)
    operator.quorate("verify --api redis --duration 2 --clients 1")
    operator.quorate(f"node lead {(successor := follower(local)).id} --cluster {worker}")
    wait_until("the new leader", lambda: local.leader() is successor)
    assert "run `quorate restart` to apply it on n1 to n4" in operator.quorate(f"config set files.chunk_bytes 32M --cluster {worker} 2>&1")
    assert operator.quorate("config get files.chunk_bytes 2>&1") == "33554432\nfiles.chunk_bytes is 67108864 on n1 to n4 until `quorate restart`\n"
    for name in worker, local.data_dir:
        assert "hello" in shell_with(local, "./wrong").quorate(f"zk get /greeting --cluster {name}")
    with faults.stopped(local[4]):
        assert "hello" in operator.quorate(f"zk get /greeting --cluster {worker},{local[1].address('admin')}")


def test_flags_take_precedence_over_the_variable(local):
    misled, node = shell_with(local, "./wrong"), local[1]
    local.admin.shell("echo to be or not to be >words; quorate fs put words /words")
    misled.fails("quorate zk ls /", "wrong/user.json", code=64)
    misled.quorate(f"zk ls / --servers {node.address('zookeeper')}")
    misled.quorate("mr run wordcount --local --input words --output local")
    misled.quorate("completions bash")
    local.admin.fails(f"quorate doctor --cluster {node.address('admin')}", "leave it out", code=64)
    local.admin.fails(f"quorate kv get x --cluster {node.address('webhdfs')}", "not a Quorate admin port", code=69)
    shell_with(local, "").quorate(f"mr --cluster {node.address('admin')} run wordcount --input /words --output /counts")
    assert "be\t2" in local.quorate("fs cat '/counts/part-*'")
