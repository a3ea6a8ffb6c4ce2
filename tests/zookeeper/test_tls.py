"""kazoo waits on its socket between replies, and does not ask TLS for bytes that are decrypted already.

So a reply that shares a TLS record with an earlier one stays unread until the next ping, which is a third of the session timeout later.
"""

from tests.harness import Cluster

from . import wire


def test_each_reply_and_event_ends_its_tls_record():
    with Cluster(1) as cluster, wire.Connection(cluster.add_user("app", "zookeeper:/app")) as connection:
        watch = wire.integer(wire.EXISTS) + wire.text("/app") + wire.flag(True)
        change = wire.integer(wire.SET_DATA) + wire.text("/app") + wire.buffer(b"x") + wire.integer(-1)
        connection.socket.sendall(b"".join(wire.buffer(wire.integer(xid) + request) for xid, request in enumerate([watch] * 20 + [change], 1)))
        # The change causes an event and a reply.
        for _ in range(20 + 2):
            connection.packet()
            assert connection.socket.pending() == 0
