"""What ZooKeeper's administrators, probes and scrapers read: four-letter words, the AdminServer's commands, and metrics."""

import re

import pytest

from tests.harness import Cluster, wait_until
from tests.zookeeper.wire import four_letter_word

OPEN_WORDS = ("ruok", "srvr", "stat", "mntr", "envi", "conf", "isro", "cons", "dump", "dirs", "wchs")


def command(node, name, method="GET"):
    answer = node.cluster.admin.request(method, f"/commands/{name}", at=node).ok().json()
    assert answer["error"] is None
    return answer


@pytest.mark.parametrize("word", [*OPEN_WORDS, "wchc", "wchp"])
def test_only_the_words_that_list_watches_are_closed(shared, word):
    for node in shared:
        answer = four_letter_word(shared.admin, node, word)
        assert answer and ("not in the whitelist" not in answer) == (word in OPEN_WORDS)


def test_srvr_of_the_leader_ends_as_in_zookeeper(shared):
    lines = four_letter_word(shared.admin, shared.leader(), "srvr").splitlines()
    assert [line.split(":")[0] for line in lines[-3:]] == ["Mode", "Node count", "Proposal sizes last/min/max"]


def test_every_node_answers_every_command(shared):
    names = re.findall(r'/commands/([^"]*)', shared.any.get("/commands"))
    assert len(names) > 20
    with shared.add_user("app", "zookeeper:/app").zookeeper(2) as client:
        client.exists("/app/watched", watch=lambda _: None)
        client.create("/app/ephemeral", ephemeral=True, makepath=True)
        session, answers = client.client_id[0], {node.id: {name: command(node, name) for name in names} for node in shared}
    leader = shared.leader().id
    for id, answer in answers.items():
        assert (answer["leader"]["is_leader"], answer["leader"]["leader_id"]) == (id == leader, leader)
        assert sorted(answer["voting_view"]["current_config"]) == ["1", "2", "3"]
        assert answer["zabstate"]["zabstate"] == "broadcast"
        assert answer["is_read_only"]["read_only"] is False
    assert answers[2]["watches"]["session_id_to_watched_paths"] == {str(session): ["/app/watched"]}
    assert answers[2]["watches_by_path"]["path_to_session_ids"] == {"/app/watched": [session]}
    assert session in [it.get("session_id") for it in answers[2]["connections"]["connections"]]


def test_the_metrics_have_the_names_of_zookeeper(shared):
    shared.quorate("zk create /measured x")
    lines = ("\nsynced_followers 2\n", "\nquorum_size 3\n", "# TYPE fsynctime summary\n", "\nupdatelatency_count ", "\nleader_uptime ")
    # The service learns about its host once a second.
    wait_until(f"the metrics {lines}", lambda: all(line in shared.leader().get("/metrics") for line in lines))
    wait_until("counted syncs", lambda: shared.leader().metrics()["fsynctime_count"])


def test_the_metrics_of_zookeepers_alert_rules_move():
    """The rules are those of ZooKeeper's monitor guide."""
    used, limit = 'jvm_memory_bytes_used{area="heap"}', 'jvm_memory_bytes_max{area="heap"}'
    with Cluster(config={"zookeeper.data_bytes_max": 1 << 20}) as cluster:
        old = cluster.leader()
        node = next(it for it in cluster if it is not old)
        before = wait_until("the metrics", lambda: (it := node.metrics()).get("open_file_descriptor_count") and it)
        with cluster.admin.zookeeper(node) as zk:
            zk.create("/large", b"x" * 900_000)
            zk.get("/large", watch=print)
            command(node, "snapshot", "POST")
            risen = ("znode_count", "num_alive_connections", "approximate_data_size", "watch_count", "fsynctime_sum", "snapshottime_sum")
            after = wait_until(f"a rise of {risen}", lambda: all(node.metrics()[name] > before[name] for name in risen) and node.metrics())
        assert before[used] / before[limit] < 0.8 < after[used] / after[limit] and after["avg_latency"] > 0
        old.kill()
        wait_until("a counted election", lambda: node.metrics().get("election_time_count", 0) > after["election_time_count"])


def test_a_snapshot_is_taken_on_demand(shared):
    taken, last = command(shared[1], "snapshot", "POST"), command(shared[1], "last_snapshot")
    assert taken["snapshot_size"] > 0 and last["timestamp"] > 0
    assert taken["last_zxid"] == "0x" + last["zxid"]


def test_an_unknown_command_is_named(admin):
    assert admin.request("GET", "/commands/explode").ok().json() == {"command": "explode", "error": "Unknown command: explode"}
