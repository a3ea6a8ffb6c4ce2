"""The cluster's CAs are replaced, and its nodes renew their certificates, without locking anybody out."""

import shutil
import time

import pytest

from tests.harness import Cluster, Refused, eventually, faults, run, step, tools, wait_until
from tests.harness.network import Host

from .authority import OPENSSL, SIGNS, company_ca, first_certificate
from .members import ADMITTED, link
from .probes import CURL, is_trusted, listeners

pytestmark = pytest.mark.needs(OPENSSL)


def wait_until_retirement_lacks_only(cluster, cause):
    eventually(lambda: cluster.admin.fails("quorate authority retire", f"{cause}\n"))


@pytest.mark.needs(CURL)
@pytest.mark.parametrize("fault", [faults.cut, pytest.param(faults.killed, marks=pytest.mark.release)])
@pytest.mark.slow
def test_a_node_that_misses_a_rotation_is_not_locked_out(cluster, tmp_path, fault):
    def is_refused(certificate):
        try:
            link(cluster[1], certificate, 2)[0].close()
        except Refused:
            return True
        return False

    old, new_ca = (shutil.copy(cluster[2].dir / "tls/member.pem", tmp_path), cluster[2].dir / "tls/node.key"), tmp_path / "new.pem"
    assert link(cluster[1], old, 2)[1] == ADMITTED
    cluster.quorate("kv put greeting hello")
    with fault(cluster[2]):
        cluster.invite()  # This waits for a leader.
        cluster.quorate("authority rotate")
        wait_until_retirement_lacks_only(cluster, "have not renewed yet: n2")
    with step("all renew, and the administrator's folder still knows only the old CA"):
        new_ca.write_text(first_certificate(cluster.quorate("authority show")))
        wait_until("new certificates", lambda: all(is_trusted(node, new_ca) for node in cluster))
        assert eventually(lambda: [cluster.admin.etcd(node).get("greeting") for node in cluster]) == ["hello"] * 3
    with step("the old authority is retired"):
        wait_until_retirement_lacks_only(cluster, "`quorate user renew`: admin")
        cluster.admin.shell("quorate user rotate admin; quorate authority retire")
        cluster.admin = cluster.admin.reloaded()
        wait_until("the refusal of the old certificate", lambda: is_refused(old))
        wait_until("nodes without the old CA", lambda: all((node.dir / "tls/generation").read_text() == "3\n" for node in cluster))
        eventually(lambda: [run("curl", "-sf", "--cacert", new_ca, f"https://{node.address('admin')}/health") for node in cluster])


@pytest.mark.parametrize(("extensions", "cause"), [
    ((), "keyCertSign"),
    ((SIGNS, "extendedKeyUsage=serverAuth"), "clientAuth"),
    ((SIGNS, "nameConstraints=critical,permitted;DNS:other.example,permitted;IP:192.0.2.0/255.255.255.0"), "do not permit"),
])
def test_an_unfit_ca_is_refused(admin, tmp_path, extensions, cause):
    admin.fails(f"quorate authority rotate {company_ca(tmp_path / 'unfit', *extensions)}", cause)
    admin.fails("quorate authority abandon", "not being replaced")


@pytest.mark.needs(tools.ETCDCTL)
@pytest.mark.slow
def test_a_rotation_to_an_own_ca_is_abandoned_and_repeated(tmp_path):
    def rotation(name, domain):
        return "quorate authority rotate " + company_ca(tmp_path / name, SIGNS, f"nameConstraints=critical,permitted;DNS:{domain}")

    with Cluster(init="--also-named 'store.corp.example,*.s3.corp.example'") as cluster:
        admin, second = cluster.admin, cluster.add_user("second", "admin")
        old, company, rotate = shutil.copy(admin.ca, tmp_path), tmp_path / "company.pem", rotation("company", "corp.example")
        admin.fails(rotation("other", "other.example"), "do not permit")
        admin.shell(rotate)
        wait_until("the new certificate", lambda: is_trusted(cluster[1], company))
        assert is_trusted(cluster[1], old)
        admin.shell("quorate user renew second --to second; quorate authority abandon")
        second.shell("etcdctl put after abandon")
        assert is_trusted(cluster[1], old)

        admin.shell(f"{rotate}; quorate user grant admin etcd")
        wait_until_retirement_lacks_only(cluster, "`quorate user renew`: admin")
        admin.quorate("user renew admin")
        eventually(lambda: admin.quorate("authority retire"))
        wait_until("the end of the old CA", lambda: not is_trusted(cluster[3], old) and is_trusted(cluster[3], company))
        with cluster[2].host.enter():
            eventually(lambda: admin.quorate(f"kv put after retire --cluster {cluster[2].dir}"))


def test_a_backup_begins_a_cluster_with_its_own_ca(admin, tmp_path):
    """The new cluster also has IPv6, other ports and fewer services."""
    admin.shell("quorate kv put greeting hello; quorate backup --to backup --unencrypted-secrets --allow-incomplete")
    flags = f"--from {tmp_path}/backup {company_ca(tmp_path / 'own', SIGNS)} --advertise ::1 --port-offset 7 --services etcd --voters 1"
    with Cluster(0, compare_digests=False) as new:
        [node] = new.nodes = [new.new_node()]
        node.host, node.port_offset = Host("::1", node.host.name), 7
        node.spawn("init", "--dir", node.dir, *flags.split())
        with node.host.enter():
            assert "hello" in eventually(lambda: new.quorate(f"kv --cluster {node.dir}/admin get greeting"))
            assert is_trusted(node, tmp_path / "root.pem")
        assert {port for _, port in listeners(node)} == {2386, 7407, 8087}


@pytest.mark.parametrize("minutes", [pytest.param(1, marks=pytest.mark.release), pytest.param(10, marks=pytest.mark.long)])
def test_certificates_that_last_a_minute_cause_no_error(scaled, minutes):
    with Cluster(3, 1, init="--certificate-lifetime 1m") as cluster:
        with step("each request has a new connection, so it checks the current certificates"):
            for second in range(60 * scaled(minutes)):
                assert all(is_trusted(node, cluster.admin.ca, service=it) for node in cluster for it in ("redis", "admin", "webhdfs"))
                cluster.quorate(f"kv --tls --servers {cluster[1 + second % 3].address('etcd')} put second {second}")
                time.sleep(1)
            assert all(node.log.read().count("renewed this node's certificates") >= scaled(minutes) for node in cluster)
        with step("the cluster returns from an outage that outlasts them"), faults.killed(*reversed(cluster.nodes)):
            eventually(lambda: [run("openssl", "x509", "-checkend", 0, "-in", node.dir / "tls/member.pem", code=1) for node in cluster])
        cluster.wait_until_healthy()
        assert cluster.admin.etcd(2).get("second") == str(second)
