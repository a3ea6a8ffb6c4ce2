"""The same etcdctl commands go to Quorate and to etcd, and must print the same. Ids, terms and times are left out; revisions and counts are not."""

import contextlib
import re
import time

import pytest

from tests.harness import Cluster, LocalCluster, step, wait_until

from .reference import THREADS, Ctl, each_release, real_etcd

pytestmark = [each_release, pytest.mark.first]

REPLACED = {
    r'(?m)^\{"level".*\n': "",
    r"\blease [0-9a-f]+ ": "lease ID ",
    r'"(cluster_id|member_id|raft_term|lease|ID)":\d+': r'"\1":0',
    r'"(ClusterID|MemberID|RaftTerm)" : \d+': r'"\1" : 0',
    r"\b[0-9a-f]{15,16}\b": "ID",
    r"(https?://)?\d+(\.\d+){3}:\d+": "HOST",
    r"took (= )?[0-9.]+(ms|µs|s)": "took TIME",
    r"remaining\(\d+s\)": "remaining(TIME)",
}
# They build on each other. What follows the first line of a command is its input.
STORIES = {
    "put and get": [
        "get nothing", "put a 1", "get a", "get a -w json", "put a 2 --prev-kv", "get a -w fields", "get a --print-value-only", "get a --rev 2",
        "get a --rev 99", "get ''", "put a '' --ignore-value", "put a --ignore-value --ignore-lease", "put none --ignore-value", "get a -w json",
        "put long\nfrom\nstdin", "get long", "put e ''", "get e -w json",
    ],
    "ranges": [
        *(f"put r/0{number} v{9 - number}" for number in range(8)), "put r/03 again",
        "get r/02 r/05", "get --from-key r/06", "get r/05 r/02", "get --prefix none",
        *(f"get --prefix r/ {flags}" for flags in [
            "", "--limit 3", "--limit 3 -w json", "--keys-only", "--order DESCEND --sort-by VALUE", "--sort-by MODIFY", "--order DESCEND --limit 2",
            "--sort-by VERSION -w json", "--consistency s", "-w table",
            # Older clients refuse these.
            "--count-only -w fields", "--stream -w json", "--min-mod-rev 12", "--max-mod-rev 12", "--min-create-rev 12", "--max-create-rev 12",
        ]),
    ],
    "delete": ["del a", "del a", "del --prefix r/0 --prev-kv", "del --prefix none -w json", "put a back", "get a -w json", "del --from-key e", "get --prefix ''"],
    "txn": [
        'txn\nvalue("a") = "back"\n\nput a 3\nget a\n\nget a\n\n',
        'txn\nmod("a") > "9999"\n\nput a 4\n\nput b 1\nget --prefix ""\n\n',
        "txn\n\n\nput t 1\nput t 2\n\n\n",
        'txn\ncreate("new") = "0"\n\nput new 1\ndel b\n\n\n',
        'txn -w json\nversion("new") = "1"\n\ndel new --prev-kv\n\n\n',
        'txn\nvalue("none") != "x"\n\nput wrong 1\n\nput right 1\n\n',
        "get --prefix '' --keys-only",
    ],
    "leases": [
        "lease revoke 1234", "lease timetolive 1234", "lease keep-alive --once 1234", "put x 1 --lease 1234", "lease grant 99999999999",
        "lease grant 1000", "lease grant 2000", "lease list", "lease grant 0",
    ],
    "compaction": [
        "put c 1", "put c 2", "compaction 5", "compaction 5", "compaction 9999", "get c --rev 3", "get c --rev 5", "compaction 12 --physical", "defrag",
    ],
    "members and endpoints": ["endpoint health --cluster", "alarm list", "alarm disarm", "member remove abcd", "member promote abcd", "move-leader abcd"],
}
# A login, and its commands.
USERS_AND_ROLES = [
    ("", ["user list", "role list", "auth enable", "user add root:pw", "user add root:pw", "user get nobody", "role get nothing", "role add root",
          "role add root", "user grant-role root root", "user grant-role root nothing", "user get root", "user add ann:pw", "role add reader",
          "role grant-permission reader read --prefix pub/", "role grant-permission reader readwrite own", "role get reader",
          "user grant-role ann reader", "user get ann --detail", "role list", "user list", "auth enable", "get own"]),
    ("ann:wrong", ["get own"]),
    ("nobody:pw", ["get own"]),
    ("ann:pw", ["put own 1", "get own", "put pub/x 1", "get --prefix pub/", "get --prefix p", "user list", "user get ann"]),
    ("root:pw", ["put pub/x 2"]),
    ("ann:pw", ["get pub/x"]),
    ("root:pw", ["user revoke-role ann reader"]),
    ("ann:pw", ["get pub/x"]),
    ("root:pw", ["role revoke-permission reader own", "role delete reader", "user delete root", "auth disable"]),
    ("", ["user delete ann", "user delete root", "role delete root", "user list", "get own -w json"]),
]
CHANGES = ["put w/1 one", "put w/2 two", "del w/1", "put other x", "put w/3 three"]


def plain(text):
    for pattern, replacement in REPLACED.items():
        text = re.sub(pattern, replacement, text)
    return text


def compare(ours, theirs, commands):
    for command in commands:
        results = [ctl.run(*command.split("\n", 1)) for ctl in (ours, theirs)]
        found, expected = [(plain(it.stdout), plain(it.stderr), it.returncode) for it in results]
        assert found == expected, f"{command}\nours:   {found}\netcd's: {expected}"


def lines_of(output, count):
    wait_until(f"{count} lines of output", lambda: plain(output.read_text()).count("\n") >= count)
    return plain(output.read_text()).splitlines()


def count_watchers(ctl):
    count = 0
    for endpoint in ctl.endpoints:
        with ctl.user.etcd(endpoint) as gateway:
            count += int(re.findall(r"(?m)^etcd_debugging_mvcc_watcher_total (\d+)", gateway.request("GET", "/metrics").ok().text)[0])
    return count


def watch(ctl, arguments, changes, lines):
    wait_until("the end of earlier watches", lambda: count_watchers(ctl) == 0)
    with ctl.running(f"watch {arguments}") as output:
        wait_until("the start of the watch", lambda: not changes or count_watchers(ctl) == 1)
        for change in changes:
            ctl(change)
        return lines_of(output, lines)


def lock_and_elect(ctl):
    with contextlib.ExitStack() as holder:
        assert lines_of(holder.enter_context(ctl.running("lock l")), 1)[0].startswith("l/")
        with ctl.running("lock l") as second:
            wait_until("the second contender's key", lambda: ctl.json("get --prefix l/")["count"] == 2)
            assert not plain(second.read_text())
            holder.close()
            assert lines_of(second, 1)[0].startswith("l/")
    with ctl.running("elect e me") as candidate:
        assert lines_of(candidate, 2)[1] == "me"
        with ctl.running("elect -l e") as listener:
            assert lines_of(listener, 2)[1] == "me"


def test_etcdctl_prints_what_it_prints_with_etcd(programs, tmp_path):
    with Cluster(config=THREADS) as cluster, real_etcd(programs, tmp_path, 3) as theirs:
        ours = Ctl.of(programs, cluster)
        for name, commands in STORIES.items():
            with step(name):
                compare(ours, theirs, commands)
        with step("watches"):
            # An event has three lines, and two more with a previous value.
            for arguments, lines in {"--prefix w/": 12, "--prefix w/ --prev-kv": 18, "w/2": 3, "w/1 w/3": 9}.items():
                assert watch(ours, arguments, CHANGES, lines) == watch(theirs, arguments, CHANGES, lines)
            (revision,) = {ctl.json("get w/3")["header"]["revision"] for ctl in (ours, theirs)}
            for arguments, lines in {f"--prefix w/ --rev {revision - 6}": 15, "w/1 --rev 2": 2}.items():
                assert watch(ours, arguments, [], lines) == watch(theirs, arguments, [], lines)
        with step("locks and elections"):
            lock_and_elect(theirs)
            lock_and_elect(ours)
        ours.check_hashes()


def test_users_and_roles_behave_as_in_etcd(programs, tmp_path):
    """Only the cluster of `quorate up` has anonymous clients, as etcd has."""
    with LocalCluster(config=THREADS) as cluster, real_etcd(programs, tmp_path, flags="--bcrypt-cost=4") as theirs:
        ours = Ctl.of(programs, cluster)
        for login, commands in USERS_AND_ROLES:
            with step(f"as {login or 'nobody'}"):
                compare(ours.but(login=login), theirs.but(login=login), commands)


@pytest.mark.slow
def test_a_key_lives_as_long_as_its_lease_is_kept_alive(programs, shared):
    ctl = Ctl.of(programs, shared)
    lease = ctl("lease grant 4").split()[1]
    with ctl.running(f"lease keep-alive {lease}"):
        ctl(f"put leased 1 --lease {lease}")
        assert "attached keys([leased])" in ctl(f"lease timetolive {lease} --keys")
        time.sleep(8)
        assert ctl("get leased") == "leased\n1\n"
    with shared.admin.etcd() as gateway:
        wait_until("the end of the lease", lambda: gateway.get("leased") is None)


def test_the_members_are_listed_and_leadership_moves(programs, shared):
    ctl = Ctl.of(programs, shared)
    assert [member["name"] for member in ctl.json("member list")["members"]] == ["n1", "n2", "n3"]
    leader = shared.leader("kv")
    assert [it["Status"]["leader"] for it in ctl.json("endpoint status")] == [leader.id] * 3
    assert "Leadership transferred" in ctl(f"move-leader {shared.others(leader)[0].id}")


@pytest.mark.long
def test_check_perf_meets_no_errors(programs, shared):
    """Whether the machine is fast enough does not matter here."""
    printed = Ctl.of(programs, shared).run("check perf --load s --auto-compact --auto-defrag").stdout
    assert "Throughput is" in printed and "too many errors" not in printed, printed[-500:]
