"""Every kind of client tries every port and every route. Only what was granted may succeed, and each refusal has a known form."""

import pytest

from tests.harness import Refused
from tests.harness.network import PORTS

from .probes import ALERT, APP, CLOSED, PROBES, REFUSED, SERVED, WRONG_TOKEN, copy_of, listeners, outcome, with_token
from .routes import NOTHING, REQUESTS, ROUTES, USER, declared_routes, is_refusal

USERS = {
    "app": APP,
    "neighbour": ("zookeeper:/ap", "etcd:/ap/", "redis:ap:*", "files:/ap"),
    **{grant: (grant,) for grant in ("etcd", "status", "backup", "members", "jobs", "guests")},
}
GRANTS = USERS | {"admin": ("admin",)}
UNTRUSTED = [("foreign", "certificate"), ("server", "certificate")]
CLIENTS = [(name, shown) for name in (*GRANTS, "removed") for shown in ("token", "certificate")]
CLIENTS += [("nobody", "nothing"), ("unknown", "token"), ("foreign", "token"), *UNTRUSTED]
# The credentials that each port's probe shows, and the users that it must serve. S3 takes only signatures.
SERVES = {
    "zookeeper": ("certificate", {"admin", "app"}),
    "etcd": ("certificate token", {"admin", "app", "etcd"}),
    "redis": ("token", {"admin", "app"}),
    "sentinel": ("token", {"admin", "app", "neighbour"}),
    "webhdfs": ("certificate token", {"admin", "app"}),
    "s3": ("", set()),
}


@pytest.fixture(scope="module")
def clients(shared):
    users = {name: shared.add_user(name, *grants) for name, grants in USERS.items()}
    users |= {"admin": shared.admin, "nobody": with_token(shared), "unknown": with_token(shared, WRONG_TOKEN)}
    users["removed"] = copy_of(shared.add_user("gone", "admin"), shared.dir / "removed")
    # The name exists again, which must not revive the old credentials.
    shared.admin.shell("quorate user remove gone; rm -r gone; quorate user add gone --grant admin --inherit")
    shared.quorate("init --no-start --dir other --advertise 127.0.0.1")
    users["foreign"] = shared.admin.with_folder(shared.admin.home / "other/admin").but(ca=shared.admin.ca)
    users["server"] = with_token(shared).but(certificate=(shared[2].dir / "tls/server.pem", shared[2].dir / "tls/node.key"))
    return {(name, shown): users[name].but(certificate=None) if shown == "token" else users[name].but(token="") for name, shown in CLIENTS}


def expected(service, name, shown):
    if service == "member" or ((name, shown) in UNTRUSTED and service != "s3"):
        return ALERT
    credentials, served = SERVES[service]
    if shown in credentials and name in served:
        return SERVED
    # These two ports close the connection of a certificate that has no grant for the service at all.
    return CLOSED if service in ("zookeeper", "etcd") and shown == "certificate" and name != "neighbour" else REFUSED


def test_the_tables_are_complete(shared):
    assert {path for _, path, _ in declared_routes()} == set(ROUTES), "routes.py is out of date"
    listening = listeners(shared[1]) | listeners(shared[2])
    assert {port for _, port in listening} == {PORTS[it.replace("zookeeper", "zookeeper_tls")] for it in (*PROBES, "admin", "guests")}
    # Guests authenticate their own clients, so their port is not exposed by default.
    assert {address for address, port in listening if port == PORTS["guests"]} == {"127.0.0.1"}


@pytest.mark.parametrize("service", PROBES)
def test_a_port_serves_only_what_was_granted(clients, service):
    for node in (1,) if service in ("zookeeper", "etcd") else (1, 2):
        assert {it: outcome(clients[it], service, node) for it in CLIENTS} == {it: expected(service, *it) for it in CLIENTS}


@pytest.mark.parametrize(("name", "shown"), [it for it in CLIENTS if it not in UNTRUSTED])
def test_a_route_serves_only_what_was_granted(clients, name, shown):
    wrong = []
    with clients[name, shown].http() as connection:
        for method, path, need in REQUESTS:
            is_granted = need == NOTHING or (name in GRANTS and (need == USER or bool({"admin", *need.split()} & set(GRANTS[name]))))
            reply = connection.request(method, path, None if method == "GET" else b"?")
            if method != "GET":
                connection.close()  # The server closes it too if it has not read the body.
            if is_refusal(reply) == is_granted or (not is_granted and reply.status != (403 if name in GRANTS else 401)):
                wrong.append((method, path, reply.status, reply.text[:100]))
    assert not wrong


@pytest.mark.parametrize(("name", "alert"), [("foreign", "UNKNOWN_CA"), ("server", "UNSUPPORTED_CERTIFICATE")])
def test_an_untrusted_certificate_reaches_no_route(clients, name, alert):
    with pytest.raises(Refused, match=alert):
        clients[name, "certificate"].request("GET", "/health")
