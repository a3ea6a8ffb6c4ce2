"""What a user has opened ends with the grant. Closing is the documented effect, so each test also checks that a new attempt is refused."""

import pytest

from tests.harness import wait_until

from .probes import APP, CLOSED, KEY, PING, REFUSED, ask, http_request, outcome, redis_login, session, status_at, wait_until_closed, with_token


@pytest.mark.parametrize(("change", "status"), [("remove leaver", 401), ("revoke loser zookeeper etcd redis files status", 403)])
def test_open_connections_end(shared, change, status):
    user = shared.add_user(change.split()[1], *APP, "status")
    subscribers = [redis_login(user, node) for node in (1, 2)]
    assert all(b"subscribe" in ask(it, b"SUBSCRIBE app:news\r\n") for it in subscribers)
    znodes, watch, stream = session(user), user.socket("etcd"), user.socket("admin")
    assert b" 200 " in ask(watch, http_request("POST /v3/watch", {"create_request": KEY}))
    assert b" 200 " in ask(stream, http_request("GET /dashboard/stream"))
    with user.but(token="").webhdfs() as files:
        files.ask("GETFILESTATUS", "/app")
        shared.quorate(f"user {change}")
        # A request that arrives before the connection is closed is refused.
        assert ask(files.connection.sock, http_request("GET /webhdfs/v1/app?op=GETFILESTATUS"))[9:12] in (b"", b"403")
    # Without pings, the session would also end by its timeout.
    wait_until_closed(znodes, PING)
    for connection in (watch, stream, *subscribers):
        wait_until_closed(connection)
    assert [outcome(user, it) for it in ("zookeeper", "etcd", "redis", "webhdfs")] == [CLOSED, CLOSED, REFUSED, REFUSED]
    assert user.request("GET", "/dashboard/stream").status == status


def test_blocked_commands_and_tracking_end(shared, admin):
    user = shared.add_user("cache", "redis")
    blocked, tracking, writer = redis_login(user), redis_login(user), admin.redis()
    assert ask(tracking, b"HELLO 3\r\n").startswith(b"%") and ask(tracking, b"CLIENT TRACKING ON BCAST\r\n") == b"+OK\r\n"
    blocked.sendall(b"BLPOP queue 0\r\n")
    wait_until("a blocked client", lambda: writer.info("clients")["blocked_clients"] == 1)
    admin.quorate("user revoke cache redis")
    for connection in (blocked, tracking):
        wait_until_closed(connection)
    assert writer.rpush("queue", "a") == writer.llen("queue") == 1
    assert outcome(user, "redis") is REFUSED


def test_presigned_urls_and_uploads_end_but_outlast_a_further_grant(shared, admin):
    def target(operation, key):
        return s3.generate_presigned_url(operation, {"Bucket": "photos", "Key": key}).removeprefix(admin.url("s3"))

    def upload_across(change, key):
        with nobody.socket("s3") as upload:
            head = f"PUT {target('put_object', key)} HTTP/1.1\r\nHost: {admin.address('s3')}\r\nContent-Length: 1\r\nExpect: 100-continue\r\n\r\n"
            assert b" 100 " in ask(upload, head.encode())
            admin.quorate(f"user {change}")
            return ask(upload, b"x")

    s3, nobody = shared.add_user("sam", "s3:photos").s3(signature_version="s3v4"), with_token(shared)
    s3.create_bucket(Bucket="photos")
    assert b" 200 " in upload_across("grant sam s3:films", "kept")
    assert upload_across("revoke sam s3:photos", "cut") == b""
    assert status_at(nobody, "s3", f"GET {target('get_object', 'kept')}") == 403
    listing = admin.quorate("fs ls /photos")
    assert "kept" in listing and "cut" not in listing


def test_invitations_end_with_their_inviter(shared, admin):
    tokens = {name: shared.add_user(name, "members").quorate("invite --role worker").strip() for name in ("host", "former", "gone")}
    admin.shell("quorate user revoke former members; quorate user remove gone; quorate user add gone --grant members --inherit")
    with shared.new_node().host.enter():
        for name in ("former", "gone"):
            admin.fails(f"quorate join {tokens[name]} --dir node-{name} --no-start", "has lost the grant `members`")
        admin.quorate(f"join {tokens['host']} --dir node --no-start")
