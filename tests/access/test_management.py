"""The hosts' administrators, restarts, addresses and the level. Each guard is tried where it must refuse and where it must allow."""

import json

import pytest

from tests.harness import Cluster, eventually, faults, step, wait_until
from tests.redis.chains import retry

from .probes import is_trusted, with_token


@pytest.fixture(scope="module")
def shared():
    with Cluster() as cluster:
        wait_until("the hosts' folders", lambda: all((node.dir / "local/user.json").exists() for node in cluster))
        yield cluster


def on_host(node, arguments):
    with node.host.enter():
        return node.cluster.admin.but(folder=None).quorate(f"{arguments} --cluster {node.dir}")


@pytest.mark.parametrize("fault", [faults.cut, pytest.param(faults.killed, marks=pytest.mark.long)])
@pytest.mark.slow
def test_a_cluster_is_managed_without_its_first_host(shared, admin, fault):
    assert (shared[3].dir / "local").stat().st_mode & 0o077 == 0 and "root@" not in admin.quorate("user list")
    with fault(shared[1]):
        with step("any voter issues an administrator's folder"):
            eventually(lambda: on_host(shared[3], "invite"))
            on_host(shared[3], f"user add {fault.__name__} --grant admin --to {admin.home}/second")
            admin.with_folder(admin.home / "second").quorate("user list")
        with step("what needs all nodes waits, or is refused"):
            admin.fails("quorate restart --only 3 --timeout 1", "n1 does not answer")
            admin.fails("quorate node demote 3", "a majority of the other voters")
            admin.fails("quorate upgrade --finish", "n1 does not answer")
            admin.request("POST", "/restarts", {"only": [2], "timeout_s": 600}).ok()
            admin.fails("quorate restart --only 3", "under way")
            admin.quorate("restart --cancel")
            admin.fails("quorate restart --cancel", "no restart is under way")
    shared.wait_until_healthy()


def test_a_node_checks_its_file_before_a_restart(shared, admin):
    check = f"quorate serve --check --config {shared[3].config_file}"
    shared[3].configure({"rak": 1})
    admin.fails(check, "rak")
    admin.fails("quorate restart --only 3", "n3 refuses to restart")
    shared[3].configure({"rak": None})
    with shared[3].host.enter():
        admin.shell(check)


def test_a_leader_takes_the_unused_groups_too(shared, admin):
    admin.fails("quorate node lead 9", "has no node 9", code=1)
    admin.quorate("node lead 2")
    wait_until("the transfers", lambda: "already" in admin.run("quorate node lead 2").stdout)
    retry(admin.redis().set, "first", "use")
    assert shared[2].groups()["views"]["leader"] == 2


def test_the_level_is_held_until_the_upgrade_is_finished(shared, admin):
    def is_held():
        return json.loads(eventually(lambda: shared[1].get("/level")))["is_held"]

    flag = shared[2].data_dir / "hold-level"
    assert not is_held()
    with faults.killed(shared[2]):
        flag.touch()
    wait_until("the hold", is_held)
    assert "is held" in eventually(lambda: admin.quorate("status"))
    assert "finished" in admin.quorate("upgrade --finish")
    wait_until("the end of the hold", lambda: not is_held())
    assert not flag.exists()


def test_a_host_that_stops_voting_loses_its_administrator(shared, admin):
    local = with_token(shared, (shared[3].dir / "local/token").read_text().strip())
    local.request("GET", "/users").ok()
    eventually(lambda: admin.quorate("node demote 3"))
    wait_until("the refusal", lambda: local.request("GET", "/users").status == 401)
    # If it asks n3, which restarts as a worker, the outcome is unknown.
    eventually(lambda: admin.quorate("config set voters 3"))
    eventually(lambda: on_host(shared[3], "user list"))
    shared.wait_for_members()
    admin.fails("quorate node demote 3", "the setting `voters` is 3")


@pytest.mark.slow
def test_a_node_gets_a_new_address_and_names():
    with Cluster(hosts=False) as cluster:
        admin, address = cluster.admin, f"address --dir {cluster[3].dir}"
        for flags, cause in (
            ("--also-named '*.example'", "wildcard"), ("--not-named never.example", "not named"), ("--renumber 10.9.9.9=10.9.9.8", "names none"),
            ("--renumber 127.0.0.1=localhost,localhost=127.0.0.1", "both an old and a new"),
        ):
            admin.fails(f"quorate {address} {flags}", cause)
        assert "not recorded" in admin.quorate(f"{address} --advertise localhost --also-named 'store.corp.example,*.s3.corp.example'")
        assert "n3 is back" in admin.quorate("restart --only 3")
        wait_until("the record", lambda: not admin.json(address)["pending"])
        wait_until("the names", lambda: all(is_trusted(cluster[3], admin.ca, it) for it in ("store.corp.example", "logs.s3.corp.example")))
        assert not is_trusted(cluster[2], admin.ca, "store.corp.example")
        assert admin.request("GET", "/cluster").json()["members"]["3"]["address"].startswith("localhost:")
        cluster.wait_until_healthy()
