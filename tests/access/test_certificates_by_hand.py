"""A set-up by hand, with TLS on every port from `quorate certs` and with roles from `quorate token`."""

import signal
import ssl
import time

import pytest

from tests.harness import ManualCluster, Refused, User, expect_error, faults, step, wait_until
from tests.zookeeper.recipes import Sessions

from .authority import certify, first_certificate, pair_at, use_certificates
from .probes import ask, http_request, wait_until_closed

# The labels of the tables in the status and the metrics.
TABLES = ("member_tls", "client_tls", "etcd_tls", "admin_tls", "metrics_tls")
# What each port answers.
GREETINGS = {
    "zookeeper": b"ruok",
    "etcd": b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00",
    "admin": http_request("GET /health"),
    "metrics": http_request("GET /metrics"),
    "member": b"",
}


@pytest.fixture(scope="module")
def shared():
    """The files are in the cluster's directory. Commands show the certificate `app`, and an administrator's token."""
    with ManualCluster(start=False) as cluster:
        folder = cluster.dir
        certify(folder)
        for node in cluster:
            use_certificates(node, folder, "member_tls", "zookeeper.tls", "etcd.tls", "admin_tls", "metrics_tls")
            node.configure({f"members.{it.id - 1}.zookeeper_tls": it.address("zookeeper_tls") for it in cluster})
            node.configure({"metrics": node.address("metrics"), "admin_access": {"tokens": f"{folder}/tokens", "admins": ["CN=root,O=Quorate"]}})
        (folder / "alice.token").write_text(new_token(cluster, "admin", "alice"))
        files = {"CA": "ca.pem", "CERTIFICATE": "app.pem", "KEY": "app.key", "TOKEN_FILE": "alice.token"}
        variables = {f"QUORATE_ADMIN_{name}": f"{folder}/{file}" for name, file in files.items()}
        cluster.admin = cluster.admin.but(ca=folder / "ca.pem", certificate=pair_at(folder / "root"), variables=variables)
        cluster.start()
        cluster.wait_until_serving()
        yield cluster


def new_token(cluster, role, name):
    return cluster.quorate(f"token --role {role} --name {name} --file {cluster.dir}/tokens").strip()


def servers(cluster, service):
    return f"--servers {cluster.addresses(service)} --tls"


def connect(node, service, own):
    folder = node.cluster.dir
    return User(ca=folder / ("members-ca.pem" if service == "member" else "ca.pem"), certificate=own and pair_at(folder / own)).socket(service, node)


def shown_certificates(cluster):
    def shown(node, service):
        with connect(node, service, f"n{node.id % 3 + 1}-member" if service == "member" else "app") as connection:
            assert service == "member" or ask(connection, GREETINGS[service])
            return connection.getpeercert(binary_form=True)

    return [shown(node, service) for node in cluster for service in GREETINGS]


def stored_certificates(cluster):
    files = [cluster.dir / (f"{node}-member.pem" if service == "member" else f"{node}.pem") for node in cluster for service in GREETINGS]
    return [ssl.PEM_cert_to_DER_cert(first_certificate(file.read_text())) for file in files]


def test_every_port_serves_only_a_known_certificate(shared):
    assert shown_certificates(shared) == stored_certificates(shared)
    with Sessions(shared, user=User(shared), pause_s=0.3):
        for node in shared:
            for service, own, alert in [*((it, None, "CERTIFICATE_REQUIRED") for it in GREETINGS), ("member", "app", "UNKNOWN_CA")]:
                with connect(node, service, own) as stranger, pytest.raises(Refused, match=alert):
                    ask(stranger, GREETINGS[service])
            # A member must still introduce itself.
            assert not ask(connect(node, "member", "n1-member"), b"x" * 100)
            for garbage in (b"QRTM" + bytes(36), b"\xff" * 5000, b"GET / HTTP/1.1\r\n\r\n"):
                wait_until_closed(User().socket("member", node), garbage)
        wait_until("the reasons", lambda: all(it in node.log.read() for node in shared for it in ("does not speak our protocol", "TLS failed")))


def test_administrators_may_do_what_their_role_allows(shared, admin):
    def statuses(user):
        return [user.request(*it.split()).status for it in ("GET /health", "GET /status", "GET /", "GET /backup/services/zookeeper", "POST /commands/snapshot")]

    app, tokens = admin.but(certificate=pair_at(shared.dir / "app")), shared.dir / "tokens"
    viewer, operator = app.but(token=new_token(shared, "viewer", "grafana")), app.but(token=new_token(shared, "admin", "bob"))
    assert statuses(app) == statuses(app.but(token=viewer.token[:-1])) == [200, 401, 401, 401, 401]
    assert statuses(viewer) == [200, 200, 200, 403, 403]
    assert statuses(operator) == statuses(admin) == [200] * 5
    admin.through(shared[2]).quorate("backup --to saved --allow-incomplete")
    # Without TLS, a node appears as closed, not as down.
    admin.but(variables={}).fails(f"quorate status --cluster {shared[1].address('admin')}", "closed", code=1)
    known = tokens.read_text() + "".join(node.log.read() for node in shared)
    assert viewer.token not in known and operator.token not in known
    tokens.write_text("".join(line for line in tokens.read_text().splitlines(keepends=True) if " grafana " not in line))
    assert [it.request("GET", "/status").status for it in (viewer, operator)] == [401, 200]


def test_our_clients_speak_tls_or_say_what_is_missing(shared, admin):
    kv, zk = f"quorate kv {servers(shared, 'etcd')}", f"quorate zk {servers(shared, 'zookeeper')}"
    assert "by us" in admin.shell(f"{kv} put tls 'by us'; quorate kv --servers {admin.url('etcd', 2)} get tls")
    assert admin.shell(f"{kv} status").count("revision") == 3
    assert len(admin.quorate(f"member {servers(shared, 'etcd')} list").splitlines()) == 3
    assert "by us" in admin.shell(f"{zk} create /tls 'by us'; {zk} get /tls; {zk} lock /locks/tls -- true")
    for command in (f"{kv} --timeout 3 get tls", f"{zk} get /tls"):
        admin.fails(command.replace(" --tls", ""), "--tls", code=69)
    admin.but(variables={}).fails(f"{kv} get tls", "QUORATE_ADMIN_CA", code=64)


def test_benchmarks_and_checks_speak_tls(shared, admin):
    briefly = "--duration 1 --json"
    for verb, api, failover in (("zk", "zookeeper", ""), ("kv", "etcd", "--kv")):
        admin.quorate(f"bench {verb} {servers(shared, api)} --clients 4 --rate 200 --keys 20 --warmup 0 --size 20000 {briefly}")
        admin.quorate(f"bench create {verb} {servers(shared, api)} --count 200 --json")
        admin.quorate(f"bench failover {failover} {servers(shared, api)} {briefly}")
        admin.quorate(f"verify --api {api} {servers(shared, api)} {briefly}")
    first = f"--servers {admin.address('zookeeper')} --tls"
    admin.quorate(f"bench zk {first} --clients 1 --rate 200 --keys 20 --warmup 0 --reads 100 --size 3 {briefly}")
    assert admin.quorate(f"zk {first} get /quorate-bench/k0").strip() == "xxx", "a run of reads has kept the earlier size"
    admin.quorate(f"bench watch {servers(shared, 'etcd')} --watchers 20 --connections 3 {briefly}")


@pytest.mark.parametrize("limit_s", [float("inf"), pytest.param(8, marks=pytest.mark.timed)])
def test_zookeeper_commands_explain_a_rejected_certificate(shared, admin, limit_s):
    reach = servers(shared, "zookeeper")
    lock = f"zk {reach} lock /locks/tls -- true"
    verbs = [lock, f"zk {reach} get /tls", f"import zookeeper {reach.replace('--servers', '--live')}"]
    verbs += [f"{it} {reach}" for it in ("verify", "bench zk", "bench failover")]
    scripts = [f"QUORATE_ADMIN_CA={shared.dir}/members-ca.pem quorate {it}" for it in verbs]
    for script in (*scripts, f"unset QUORATE_ADMIN_CERTIFICATE QUORATE_ADMIN_KEY; quorate {lock}"):
        began = time.monotonic()
        admin.fails(script, "set QUORATE_ADMIN_CA to", code=69)
        assert time.monotonic() - began < limit_s, script


def test_certificates_are_renewed_without_a_restart(shared):
    def by_table(metric):
        return {name.split('"')[1]: value for name, value in shared[1].metrics().items() if name.startswith(f"quorate_certificate_{metric}{{")}

    expect_error("cannot use the changed certificate files; the old ones stay in use")
    with Sessions(shared, user=User(shared), pause_s=0.5) as load:
        with step("new connections get the new certificates"):
            old = stored_certificates(shared)
            for file in (*shared.dir.glob("n*.pem"), *shared.dir.glob("n*.key")):
                file.unlink()
            certify(shared.dir)
            new = stored_certificates(shared)
            assert not set(old) & set(new)
            wait_until("the new certificates", lambda: shown_certificates(shared) == new)
        with step("members connect with them"):
            with faults.killed(shared.others(shared.leader())[0]):
                load.wait_for_progress()
            shared.wait_until_serving()
        with step("a damaged file changes nothing"):
            file = shared.dir / "n1.pem"
            good = file.read_text()
            file.write_text(f"{ssl.PEM_HEADER}\nno\n{ssl.PEM_FOOTER}\n")
            wait_until("the refusal in the metrics", lambda: by_table("refused") == {it: it != "member_tls" for it in TABLES})
            assert "the old ones stay in use" in shared[1].log.read()
            assert "n1.pem" in next(it["refused"] for it in shared[1].status()["certificates"] if it["table"] == "client_tls")
            assert shown_certificates(shared) == new
        file.write_text(good)
        shared[1].signal(signal.SIGHUP)
        wait_until("the end of the refusal", lambda: not any(by_table("refused").values()))
        assert by_table("expiry_seconds") == dict.fromkeys(TABLES, pytest.approx(time.time() + 815 * 86400, abs=15 * 86400))
