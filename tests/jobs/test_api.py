"""The jobs API of the admin port: bad requests, and who may use it."""

import hashlib
from pathlib import Path

import pytest

from tests.harness import MIB, Cluster, ManualCluster, User, step
from tests.harness.network import TEST_ADDRESS, Host

from .job import EAGER, Job, add_ann


@pytest.fixture(scope="module")
def ann():
    with Cluster(1, config=EAGER) as cluster:
        ann = add_ann(cluster)
        Job(ann, "wordcount").wait()
        yield ann


def test_an_unused_service_lists_no_group_and_starts_no_worker():
    with Cluster(1) as cluster:
        assert add_ann(cluster).request("GET", "/jobs").json() == []
        assert "jobs" not in cluster[1].groups()
        assert "jobs\n" not in [thread.read_text() for thread in Path(f"/proc/{cluster[1].pid}").glob("task/*/comm")]


@pytest.mark.parametrize(("method", "path", "body", "status", "cause"), [
    ("POST", "/jobs", b"{", 400, "not a job"),
    ("POST", "/jobs", {"token": "t", "user": "ann", "output": "/user/ann/o", "reduces": 10**6}, 400, "number of reduces"),
    pytest.param("POST", "/jobs", bytes(2 * MIB + 1), 413, "fewer splits", id="too-large"),
    ("POST", "/jobs/1/kill", None, 409, "too late"),
    ("GET", "/jobs/99", None, 404, "does not exist"),
    ("GET", "/jobs/1?wait=1", None, 400, "wait_ms"),
    ("GET", "/jobs/1/logs/stderr", None, 400, "not the name of an attempt"),
    ("GET", "/jobs/1/logs/1-map-7.0", None, 404, "no attempt"),
])
def test_a_bad_request_is_refused(ann, method, path, body, status, cause):
    reply = ann.request(method, path, body)
    assert reply.status == status and cause in reply.json()["error"]


def write_tokens(file, **roles):
    """Each user's token is their name."""
    file.write_text("".join(f"{role} {name} {hashlib.sha256(name.encode()).hexdigest()}\n" for name, role in roles.items()))
    return file


def test_without_users_only_the_own_host_or_an_admin_token_runs_jobs(tmp_path):
    """These rules apply only to a set-up by hand."""
    host, tokens = Host.create("10.78.0.1"), write_tokens(tmp_path / "tokens", ann="admin", vera="viewer")

    def prepare(node):
        files = {"listen": node.address("webhdfs"), "tokens": str(tokens), "superusers": ["ann"]}
        node.configure({"files": files, "members.0.admin": f"0.0.0.0:{node.port('admin')}"})

    with ManualCluster(1, config=EAGER, prepare=prepare) as cluster:
        node, remote = cluster[1], f"{TEST_ADDRESS}:{cluster[1].port('admin')}"
        with step("the job and its relative paths belong to the user of the token for files"):
            bob = cluster.admin.but(variables=cluster.admin.variables | {"USER": "bob", "QUORATE_FILES_TOKEN": "ann"})
            bob.shell("echo word word > in; quorate mr run wordcount --input file://$PWD/in --output hdfs:/user/ann/out")
            assert bob.quorate("fs cat out/part-00000") == "word\t2\n"
            bob.fails("quorate mr run --mapper false --attempts 1 --input out --output failed", "exited with code 1")
        with step("a browser submits nothing"):
            assert bob.http().request("POST", "/jobs", {}, {"Origin": bob.url("admin")}).status == 403
        with step("another host sees only a job's state"), host.enter():
            for method, path in (("POST", "/jobs"), ("POST", "/jobs/1/kill"), ("GET", "/jobs/1/logs/1-map-0.0")):
                assert User().request(method, path, at=remote).status == 403, path
            status = User().request("GET", "/jobs/2", at=remote).json()
            assert (status["state"], status["output"], status["cause"]) == ("failed", "", None)
        with step("with tokens, the role decides"):
            node.configure({"admin_access.tokens": tokens})
            node.restart()
            for method, path in (("POST", "/jobs"), ("GET", "/jobs/1/logs/malformed")):
                assert [User(token=token).request(method, path, at=node).status for token in ("", "vera")] == [401, 403]
                with host.enter():
                    assert User(token="ann").request(method, path, at=remote).status == 400
