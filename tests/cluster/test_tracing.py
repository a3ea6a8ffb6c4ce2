"""Traces as a collector decodes them with OpenTelemetry's own messages. Each write is one trace, to which every voter adds its spans."""

import collections
import contextlib
import http.server

import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from tests.harness import Cluster, background, wait_until
from tests.harness.network import TEST_ADDRESS

from .groups import follower

WRITES, PORT = 20, 4318


@pytest.fixture
def cluster():
    with Cluster(config={"tracing.otlp": f"http://{TEST_ADDRESS}:{PORT}"}) as cluster:
        yield cluster


@contextlib.contextmanager
def collector():
    """Yields the list of the requests that have arrived."""
    requests = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            requests.append((self.path, self.headers["Content-Type"], self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response_only(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

    with http.server.ThreadingHTTPServer((TEST_ADDRESS, PORT), Handler) as server:
        background(server.serve_forever)
        try:
            yield requests
        finally:
            server.shutdown()


def attributes(message):
    return {pair.key: pair.value.string_value for pair in message.attributes}


def whole_traces(requests, group):
    """Those of the writes that three nodes have logged, and one has answered. A trace is a list of nodes with their spans."""
    traces = collections.defaultdict(list)
    for path, content_type, body in requests:
        assert (path, content_type) == ("/v1/traces", "application/x-protobuf")
        for of_node in ExportTraceServiceRequest.FromString(body).resource_spans:
            about = attributes(of_node.resource)
            assert about["service.name"] == "quorate"
            for span in (span for scope in of_node.scope_spans for span in scope.spans if attributes(span)["quorate.group"] == group):
                traces[span.trace_id].append((about["service.instance.id"], span))
    return [trace for trace in traces.values() if (names := [span.name for _, span in trace]).count("log") == 3 and "write" in names]


def check_traces(requests, group):
    wait_until(f"whole traces of {group}", lambda: len(whole_traces(requests, group)) >= WRITES)
    for trace in whole_traces(requests, group):
        [(origin, write)] = [(node, span) for node, span in trace if span.name == "write"]
        assert not write.parent_span_id and len(write.trace_id) == 16 and len(write.span_id) == 8
        assert all(span.parent_span_id == write.span_id for _, span in trace if span is not write)
        assert len({span.span_id for _, span in trace}) == len(trace)
        at_origin = {span.name: span for node, span in trace if node == origin}
        assert set(at_origin) == {"write", "propose", "log", "commit", "apply", "answer"}
        times = [at_origin[name].start_time_unix_nano for name in ("write", "propose", "log", "apply", "answer")] + [write.end_time_unix_nano]
        assert times == sorted(times) and times[-1] - times[0] < 60e9
        durable = {node: span.end_time_unix_nano for node, span in trace if span.name == "log"}
        assert set(durable) == {"n1", "n2", "n3"}
        assert sorted(durable.values())[1] <= write.end_time_unix_nano, "it was answered before a majority had it"


def write_znodes(cluster):
    with cluster.admin.zookeeper(follower(cluster)) as session:
        for _ in range(WRITES):
            session.create("/znode", b"data", sequence=True)


def test_writes_are_traced_whenever_the_collector_is_there(cluster):
    def dropped():
        return sum(node.metrics()["quorate_trace_spans_dropped_total"] for node in cluster)

    with collector() as requests, cluster.admin.etcd(cluster.leader("kv")) as etcd:
        write_znodes(cluster)
        check_traces(requests, "coordination")
        for number in range(WRITES):
            etcd.put(f"key{number}", "value")
        check_traces(requests, "kv")
        before = dropped()
    write_znodes(cluster)
    wait_until("dropped spans", lambda: dropped() > before)
    with collector() as requests:
        write_znodes(cluster)
        check_traces(requests, "coordination")
