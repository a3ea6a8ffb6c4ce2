"""Direct clients: those that name their instance by its own port, or by the host name of their TLS handshake."""

import socket
import ssl

import pytest
import redis

from tests.harness import eventually, expect_error, faults, processes, wait_until
from tests.harness.processes import run

from .chains import KILLED, create_instance, instances, refusal, replicas, retry, settled

PORTS = {"shop": 6400, "default": 6410}


@pytest.fixture(scope="module")
def cluster(four_nodes, users):
    for name, port in PORTS.items():
        assert f"port {port}" in four_nodes.quorate(f"redis set {name} --port {port}")
    return four_nodes


def holders(node, port):
    """The processes that have a client's connection to this port of a node."""
    with node.host.enter():
        listing = run("ss", "--no-header", "--tcp", "--processes", "state", "established", f"sport = :{port}").stdout
    return {pid for pid in node.pids() if f"pid={pid}," in listing}


def replica_pids(cluster, name):
    if name == "default":
        return {node.id: pid for node in cluster if (pid := node.status()["redis"]["pid"])}
    return {it["node"]: it["pid"] for it in replicas(cluster, name)}


@pytest.mark.parametrize("name", PORTS)
def test_a_replica_serves_the_port_itself_and_other_nodes_relay(cluster, users, check_names, name):
    pids = replica_pids(cluster, name)
    assert len(pids) == 3
    for node in cluster:
        def is_held_as_expected(node=node):
            with users[name].redis(node, name, port=PORTS[name]) as client:
                assert retry(client.get, "whose") == name.encode() and client.set("direct", node.id)
                return holders(node, PORTS[name]) == {pids.get(node.id, node.pid)}

        wait_until(f"a client at {node}", is_held_as_expected)
    check_names()


def test_the_port_admits_no_login_of_another_instance_at_any_node(cluster, users):
    for node in cluster:
        retry(users["shop"].redis(node, "shop", port=6400).ping)
        for user, instance in ((users["blog"], "blog"), (users["blog"], ""), (cluster.admin, "blog"), (cluster.admin, "")):
            with pytest.raises(redis.AuthenticationError):
                user.redis(node, instance, port=6400).get("whose")
        assert "NOAUTH" in refusal(users["shop"].redis(node, port=6400, username=None, password=None).get, "whose")


def ask_by_name(user, node, host, is_split=False):
    """Logs in with this server name, and returns the open connection with the replies. The first message may arrive in two parts."""
    context = ssl.create_default_context(cafile=user.ca)
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    session = context.wrap_bio(incoming, outgoing, server_hostname=host)
    connection = socket.create_connection((node.host.address, node.port("redis")), timeout=30)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def complete(step):
        while True:
            try:
                return step()
            except ssl.SSLWantReadError:
                pending = outgoing.read()
                if is_split and pending:
                    connection.sendall(pending[:20])
                    # The node answers this on another connection, so it has had time to see the first part alone.
                    user.redis(node, "shop").ping()
                    pending = pending[20:]
                connection.sendall(pending)
                received = connection.recv(1 << 16)
                assert received, "the connection has ended"
                incoming.write(received)

    complete(session.do_handshake)
    session.write(f"AUTH {user.name} {user.token}\r\n".encode())
    return connection, complete(session.read)


@pytest.mark.parametrize("is_split", [False, True])
def test_the_host_name_chooses_the_replica_on_the_usual_port(cluster, users, is_split):
    node_id, pid = next(iter(replica_pids(cluster, "shop").items()))
    node = cluster[node_id]
    for host, is_direct in (("shop.direct.example.com", True), ("shop.example.com", False)):
        wait_until("the end of earlier clients", lambda: pid not in holders(node, 6379))
        connection, reply = ask_by_name(users["shop"], node, host, is_split)
        with connection:
            assert reply == b"+OK\r\n" and (pid in holders(node, 6379)) == is_direct
    for host in ("blog.direct.example.com", "gone.direct.example.com"):
        connection, reply = ask_by_name(users["shop"], node, host)
        with connection:
            assert reply.startswith(b"-WRONGPASS")


def test_a_direct_client_ends_with_its_replica_and_connects_again(cluster, users):
    node_id, pid = next(iter(replica_pids(cluster, "shop").items()))
    direct, relayed = (users["shop"].redis(cluster[node_id], "shop", port=port, single_connection_client=True) for port in (6400, 6379))
    assert direct.set("kept", 1) and relayed.ping() and pid in holders(cluster[node_id], 6400)
    assert relayed.client_setname("same") and direct.client_setname("same")
    expect_error(KILLED)
    processes.kill(pid)
    assert relayed.get("kept") == b"1" and relayed.client_getname() in ("same", b"same")
    assert retry(direct.get, "kept") == b"1" and direct.client_getname() is None
    settled(cluster, "shop")


def test_a_direct_client_of_a_host_that_is_cut_off_reads_nothing_stale(cluster, users):
    lost, survivor = (cluster[node_id] for node_id in list(replica_pids(cluster, "shop"))[:2])
    with lost.host.enter():
        stranded = users["shop"].redis(lost, "shop", timeout=3, port=6400, single_connection_client=True)
    other = users["shop"].redis(survivor, "shop", port=6400)
    assert retry(other.set, "fresh", 1) and stranded.get("fresh") == b"1"
    with faults.cut(lost):
        retry(other.set, "fresh", 2)
        assert stranded.echo("connected") == b"connected"
        with pytest.raises(redis.RedisError):
            stranded.get("fresh")
    assert retry(stranded.get, "fresh") == b"2"
    settled(cluster, "shop")


def test_apply_declares_the_port_and_a_restore_keeps_it_only_under_the_same_name(cluster):
    (cluster.admin.home / "ports.toml").write_text('[redis.saved]\nmaxmemory = "16M"\nport = 6430\n')
    for _ in range(2):
        cluster.quorate("apply ports.toml")
        assert instances(cluster)["saved"]["port"] == 6430
    retry(cluster.admin.redis(cluster[1], "saved", port=6430).set, "key", "kept")
    cluster.quorate("backup --repository ports --unencrypted-secrets")
    cluster.quorate("restore --repository ports --instance saved --as copy")
    assert instances(cluster)["copy"]["port"] is None
    for name in ("saved", "copy"):
        cluster.quorate(f"redis delete {name} --yes")
    cluster.quorate("restore --repository ports --instance saved")
    assert retry(cluster.admin.redis(cluster[2], "saved", port=6430).get, "key") == b"kept"
    cluster.quorate("redis delete saved --yes")


def test_the_port_works_through_changes_of_shards_and_closes_on_request(cluster):
    user = create_instance(cluster, "grown", "--maxmemory 16M --port 6420")
    clients = [user.redis(node, "grown", port=6420) for node in cluster]
    for shards in ("2", "none"):
        assert all(retry(client.set, "key", shards) for client in clients)
        cluster.quorate(f"redis set grown --shards {shards}")
        assert {retry(client.get, "key") for client in clients} == {shards.encode()}
    assert instances(cluster)["grown"]["port"] == 6420 and "grown also has port 6420" in cluster.quorate("redis list")
    for _ in range(2):
        assert "port" not in cluster.quorate("redis set grown --port none")

    def check_closed(node):
        with socket.socket() as probe:
            assert probe.connect_ex((node.host.address, 6420))

    for node in cluster:
        eventually(lambda node=node: check_closed(node))
    cluster.quorate("redis delete grown --yes")


@pytest.mark.parametrize(("port", "cause"), [("6400", "belongs to the instance shop"), ("8080", "in use"), ("80", "1024"), ("70000", "65535")])
def test_a_port_that_cannot_be_had_is_refused(cluster, port, cause):
    for command in ("set blog", "create new"):
        cluster.admin.fails(f"quorate redis {command} --port {port}", cause)
    assert instances(cluster)["blog"]["port"] is None and "new" not in instances(cluster)
    assert "port 6400" in cluster.quorate("redis set shop --port 6400")
