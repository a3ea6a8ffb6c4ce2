"""A public bucket is served to browsers, under a wildcard name."""

import socket

import pytest

from tests.harness import TLS, Cluster, Refused
from tests.harness.http import Http

SITE = "site.s3.example"


@pytest.fixture(scope="module")
def shared():
    config = {"files.s3.domains": ["s3.example"], "files.s3.bucket_acl_opens_objects": True}
    with Cluster(voters=1, init="--also-named s3.example,*.s3.example", config=config) as cluster:
        s3 = cluster.admin.s3()
        s3.create_bucket(Bucket="site", ACL="public-read")
        s3.put_object(Bucket="site", Key="page", Body=b"x")
        s3.put_object(Bucket="site", Key="secret", Body=b"x", ACL="private")
        yield cluster


def status_of(cluster, path, service="s3"):
    """A server that asks for a certificate gets one of another CA."""
    tls, port = cluster.admin.but(certificate=(TLS / "server.pem", TLS / "server.key")).tls(), cluster[1].port(service)
    with Http(f"{SITE}:{port}") as browser:
        browser.connection.sock = tls.wrap_socket(socket.create_connection((cluster[1].host.address, port), 60), server_hostname=SITE)
        return browser.request("GET", path).status


def test_browsers_need_no_certificate_although_webhdfs_checks_it(shared):
    assert status_of(shared, "/page") == 200
    with pytest.raises(Refused, match="ALERT"):
        status_of(shared, "/webhdfs/v1/", "webhdfs")


def test_a_private_object_stays_private_as_a_file(shared):
    for command in ("cp /site/page /site/twin", "cp /site/secret /site/copy", "mv /site/secret /site/moved"):
        shared.quorate(f"fs {command}")
    assert [status_of(shared, path) for path in ("/twin", "/copy", "/moved")] == [200, 403, 403]
