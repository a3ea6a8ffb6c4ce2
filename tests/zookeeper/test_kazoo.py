"""What an unmodified kazoo does on a quiet cluster. With --long, the same tests judge Apache ZooKeeper."""

import contextlib
import itertools
import queue
import random
import threading
import time

import pytest
from kazoo import exceptions
from kazoo.protocol.states import EventType
from kazoo.security import make_digest_acl

from tests.harness import PATIENCE_S, Cluster, User, background, tools, wait_until

from . import wire
from .apache import Apache
from .recipes import EAGER, check_expiry

NUMBERS = itertools.count()


@pytest.fixture(scope="module", params=["quorate", pytest.param("apache", marks=[pytest.mark.long, pytest.mark.needs(tools.ZKCLI)])])
def ensemble(request):
    """A user, and three servers."""
    if request.param == "apache":
        with Apache(3) as apache:
            yield User(), apache.hosts
    else:
        with Cluster() as cluster:
            yield cluster.add_user("app", "zookeeper:/app", "read:zookeeper"), cluster.voters


@pytest.fixture
def connect(ensemble):
    """Opens a session at the server with this index."""
    user, servers = ensemble
    with contextlib.ExitStack() as sessions:
        yield lambda index, **options: sessions.enter_context(user.zookeeper(servers[index % 3], command_retry=EAGER, **options))


@pytest.fixture
def a(connect):
    return connect(0)


@pytest.fixture
def root(a):
    return a.create(f"/app/{next(NUMBERS)}", makepath=True)


@pytest.fixture
def b(connect, root):
    """A session at another server than `a`."""
    session = connect(2)
    session.sync(root)
    return session


def test_znodes_are_created_read_changed_and_deleted(a, b, root):
    path = f"{root}/x"
    assert a.create(path, b"one") == path
    data, stat = a.get(path)
    assert (data, stat.version, stat.data_length, stat.numChildren) == (b"one", 0, 3, 0)
    assert a.set(path, b"two").version == 1
    b.sync(path)
    assert b.get(path)[0] == b"two"
    pytest.raises(exceptions.BadVersionError, a.set, path, b"three", version=0)
    pytest.raises(exceptions.NodeExistsError, a.create, path)
    pytest.raises(exceptions.NoNodeError, a.get, f"{root}/none")
    pytest.raises(exceptions.NotEmptyError, a.delete, root)
    pytest.raises(exceptions.BadVersionError, a.delete, path, version=7)
    pytest.raises(exceptions.BadArgumentsError, a.create, f"{root}/control\x01")
    name, stat = a.create(f"{path}/y", include_data=True)
    assert (name, stat.version) == (f"{path}/y", 0)
    a.delete(path, recursive=True)
    assert a.exists(path) is None
    assert "zookeeper" in a.get_children("/")


def test_data_just_below_the_limit_is_replicated(a, b, root):
    data = random.randbytes(1_000_000)
    a.create(f"{root}/large", data)
    b.sync(root)
    assert b.get(f"{root}/large")[0] == data


def test_each_kind_of_watch_fires_once(a, b, root):
    """ZK-12"""
    path, seen = f"{root}/x", []
    assert b.exists(path, watch=seen.append) is None
    b.get_children(root, watch=seen.append)
    a.create(path)
    wait_until("two events", lambda: len(seen) == 2)
    assert {event.type for event in seen} == {EventType.CREATED, EventType.CHILD}
    seen.clear()
    b.get(path, watch=seen.append)
    a.set(path, b"1")
    a.set(path, b"2")
    wait_until("the event of the change", lambda: seen)
    # If this server has not applied the second change yet, that change would fire the next watch.
    b.sync(root)
    b.exists(path, watch=seen.append)
    a.delete(path)
    wait_until("the event of the deletion", lambda: len(seen) == 2)
    assert [event.type for event in seen] == [EventType.CHANGED, EventType.DELETED]


def test_an_ephemeral_goes_with_its_closed_session(a, b, root):
    """ZK-2"""
    path = a.create(f"{root}/e", ephemeral=True)
    assert a.get(path)[1].ephemeralOwner == a.client_id[0]
    pytest.raises(exceptions.NoChildrenForEphemeralsError, a.create, f"{path}/child")
    a.stop()
    b.sync(root)
    assert b.exists(path) is None


@pytest.mark.parametrize("within_s", [PATIENCE_S, pytest.param(15, marks=pytest.mark.timed)])
def test_an_ephemeral_outlives_its_client_by_the_timeout(ensemble, root, within_s):
    """ZK-11"""
    user, servers = ensemble
    check_expiry(user, f"{root}/e", random.choice(servers), within_s)


def test_sequence_numbers_are_padded_and_never_reused(a, b, root):
    """ZK-2"""
    names = [a.create(f"{root}/s-", sequence=True) for _ in range(5)]
    a.delete(names[-1])
    names.append(b.create(f"{root}/s-", sequence=True))
    assert names == [f"{root}/s-{number:010}" for number in range(6)]


def test_a_transaction_is_all_or_nothing(a, root):
    """ZK-3"""
    good = a.transaction()
    good.create(f"{root}/a", b"1")
    good.set_data(f"{root}/a", b"2")
    good.check(f"{root}/a", 1)
    good.create(f"{root}/b")
    good.delete(f"{root}/b")
    created, stat, *others = good.commit()
    assert (created, stat.version, others) == (f"{root}/a", 1, [True, f"{root}/b", True])
    bad = a.transaction()
    bad.create(f"{root}/c")
    bad.check(f"{root}/a", 99)
    bad.delete(f"{root}/a")
    assert list(map(type, bad.commit())) == [exceptions.RolledBackError, exceptions.BadVersionError, exceptions.RuntimeInconsistency]
    assert a.get_children(root) == ["a"]


def test_a_digest_acl_admits_only_its_identity(a, b, root):
    a.add_auth("digest", "bob:pw")
    path = a.create(f"{root}/secret", b"s", acl=[make_digest_acl("bob", "pw", all=True)])
    b.sync(path)
    pytest.raises(exceptions.NoAuthError, b.get, path)
    b.add_auth("digest", "bob:pw")
    assert b.get(path)[0] == b"s"
    assert b.get_acls(path)[0][0].id.id.startswith("bob:")


def test_pipelined_requests_keep_their_order(a, root):
    """ZK-6"""
    done = []
    pending = [a.create_async(f"{root}/p-", sequence=True) for _ in range(500)]
    for number, reply in enumerate(pending):
        reply.rawlink(lambda _, number=number: done.append(number))
    names = [reply.get(timeout=PATIENCE_S) for reply in pending]
    assert names == sorted(names)
    wait_until("every callback", lambda: len(done) == 500)
    assert done == list(range(500))


def test_a_lock_has_one_holder_and_a_counter_loses_nothing(connect, a, root):
    """ZK-15, ZK-3"""
    held = threading.Lock()

    def contend(client):
        lock, counter = client.Lock(f"{root}/lock"), client.Counter(f"{root}/n")
        for _ in range(6):
            with lock:
                assert held.acquire(blocking=False), "two clients hold the lock"
                time.sleep(0.003)
                held.release()
        for _ in range(20):
            counter += 1

    clients = [connect(index) for index in range(5)]
    for contender in [background(contend, client) for client in clients]:
        contender.result(PATIENCE_S)
    a.sync(root)
    assert a.Counter(f"{root}/n").value == 100


def test_an_election_has_one_leader_at_a_time(connect, a, root):
    """ZK-14"""
    elected, resign = queue.Queue(), threading.Semaphore(0)

    def lead(name):
        elected.put(name)
        assert resign.acquire(timeout=PATIENCE_S)

    candidates = [background(connect(index).Election(root, str(index)).run, lead, str(index)) for index in range(3)]
    wait_until("three candidates", lambda: len(a.get_children(root)) == 3)
    for name in a.Election(root).contenders():
        assert elected.get(timeout=PATIENCE_S) == name
        pytest.raises(queue.Empty, elected.get, timeout=0.1)
        resign.release()
    for candidate in candidates:
        candidate.result(PATIENCE_S)


def test_lasting_watches_end_at_the_newest_state(a, b, root):
    values, children = [], []
    a.create(f"{root}/d", b"0")
    b.sync(root)
    b.DataWatch(f"{root}/d", lambda data, _: values.append(int(data)))
    b.ChildrenWatch(root, lambda names: children.append(sorted(names)))
    for number in range(1, 51):
        a.set(f"{root}/d", b"%d" % number)
    for name in "xyz":
        a.create(f"{root}/{name}")
    wait_until("the newest state", lambda: values[-1] == 50 and children[-1] == ["d", "x", "y", "z"])
    assert values == sorted(values)


def test_a_session_moves_to_another_server(ensemble, root):
    """ZK-7, ZK-11"""
    user, servers = ensemble
    path = f"{root}/e"
    with wire.Connection(user, servers[0]) as first:
        assert first.ask(wire.CREATE, wire.create(path, b"mine", flags=1))[0] == "ok"
        with user.zookeeper(servers[2], client_id=(first.session, first.password)) as second:
            assert second.client_id[0] == first.session
            assert second.get(path)[0] == b"mine"
            # The old server may close the connection first. So the proof is that the write has no effect.
            with contextlib.suppress(wire.Closed):
                assert first.ask(wire.SET_DATA, wire.text(path) + wire.buffer(b"stale") + wire.integer(-1)) == ("error", exceptions.SessionMovedError.code)
            second.sync(path)
            assert second.get(path)[0] == b"mine"


def test_a_wrong_password_does_not_resume_a_session(connect, a, root):
    id = a.client_id[0]
    assert connect(2, client_id=(id, b"\1" * 16)).client_id[0] != id
    assert a.exists(root) and a.client_id[0] == id
