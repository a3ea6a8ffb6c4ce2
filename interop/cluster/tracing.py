"""Traces as a collector sees them: three nodes tell it the way of writes, which OpenTelemetry's own messages read.

    tracing.py --quorate target/release/quorate

The collector is part of this test. Each write must be one trace, of which every member tells its part, with times that fit each other. Then the
collector goes away: writes go on, what is told meanwhile is counted as dropped, and it is found again.
"""

import argparse
import collections
import http.server
import sys
import tempfile
import threading
from pathlib import Path

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "zookeeper"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "etcd"))
import zkwire as zk
from admin import get
from cluster import QuorateCluster, Record, wait_until
from etcd_kill import Gateway, b64

ACL = [(31, "world", "anyone")]
WRITES = 20
PARTS = {"propose", "log", "commit", "apply", "answer"}


class Collector:
    """Takes spans at a port of its own, and keeps them by trace."""

    def __init__(self, port=0):
        spans = self.spans = collections.defaultdict(list)

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                assert (self.path, self.headers["Content-Type"]) == ("/v1/traces", "application/x-protobuf"), self.headers
                told = ExportTraceServiceRequest.FromString(self.rfile.read(int(self.headers["Content-Length"])))
                for of_node in told.resource_spans:
                    about = {pair.key: pair.value.string_value for pair in of_node.resource.attributes}
                    assert about["service.name"] == "quorate", about
                    for scope in of_node.scope_spans:
                        for span in scope.spans:
                            spans[span.trace_id].append((about["service.instance.id"], span))
                self.send_response(200)
                self.send_header("Content-Length", "0")
                self.end_headers()

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", port), Handler)
        self.port = self.server.server_address[1]
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def close(self):
        self.server.shutdown()
        self.server.server_close()

    def writes(self, group):
        """The traces of a group's writes that are complete: three members have it, and its client is answered."""
        whole = []
        for spans in list(self.spans.values()):
            names = collections.Counter(span.name for _, span in spans)
            if group == attribute(spans[0][1], "quorate.group") and names["log"] == 3 and names["write"] == 1:
                whole.append(spans)
        return whole


def attribute(span, key):
    return next(pair.value.string_value for pair in span.attributes if pair.key == key)


def write_znodes(cluster, root):
    znodes = zk.Connection(cluster.host(next(i for i in cluster.ids if i != cluster.leader())))
    for n in range(WRITES):
        told, _ = znodes.ask(zk.CREATE, zk.text("/%s%d" % (root, n)) + zk.buffer(b"data") + zk.acl(ACL) + zk.integer(0))
        assert told == "ok", told
    znodes.close()


def write_keys(cluster):
    gateway = Gateway(cluster.members()[cluster.leader()]["etcd"])
    for n in range(WRITES):
        gateway.call("/v3/kv/put", {"key": b64("k%d" % n), "value": b64("v")})


def told(collector, group):
    # A session and a leader's clock are writes as well.
    wait_until("%d whole traces of %s" % (WRITES, group), lambda: len(collector.writes(group)) >= WRITES, 60)
    for spans in collector.writes(group):
        check(spans)
    return "%d writes, %d spans" % (len(collector.writes(group)), sum(map(len, collector.writes(group))))


def check(spans):
    (origin, write), = [(node, span) for node, span in spans if span.name == "write"]
    assert not write.parent_span_id and len(write.trace_id) == 16 and len(write.span_id) == 8
    parts = [(node, span) for node, span in spans if span.name != "write"]
    assert all(span.parent_span_id == write.span_id for _, span in parts), "a part of something else"
    assert len({span.span_id for _, span in spans}) == len(spans), "two spans have one id"
    assert {node for node, span in parts if span.name == "log"} == {"n1", "n2", "n3"}
    at = {span.name: span for node, span in parts if node == origin}
    assert set(at) == PARTS, "n%s tells %s" % (origin, sorted(at))
    begins = [write, at["propose"], at["log"], at["apply"], at["answer"]]
    times = [span.start_time_unix_nano for span in begins] + [write.end_time_unix_nano]
    assert times == sorted(times) and times[-1] - times[0] < 60e9, times
    durable = sorted(span.end_time_unix_nano for _, span in parts if span.name == "log")
    assert durable[1] <= write.end_time_unix_nano, "it was answered before a majority had it"


def counts(cluster, name):
    lines = [line for i in cluster.ids for line in get(cluster, i, "/metrics").splitlines()]
    return sum(int(line.split()[1]) for line in lines if line.startswith(name + " "))


def away(cluster, collector):
    collector.close()
    write_znodes(cluster, "away")
    dropped = wait_until("spans to be dropped", lambda: counts(cluster, "quorate_trace_spans_dropped_total"), 60)
    again = Collector(collector.port)
    try:
        write_znodes(cluster, "again")
        told(again, "coordination")
    finally:
        again.close()
    return "%d spans were dropped" % dropped


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    args = parser.parse_args()
    record, collector = Record(), Collector()
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as config:
        config.write('[tracing]\notlp = "http://127.0.0.1:%d"\n' % collector.port)
        config.flush()
        with QuorateCluster(args.quorate, config=config.name) as cluster:
            write_znodes(cluster, "z")
            record.case("tracing: writes of znodes, through a follower", told, collector, "coordination")
            write_keys(cluster)
            record.case("tracing: writes of keys, at the leader of the znodes", told, collector, "kv")
            record.case("tracing: the collector goes away and comes back", away, cluster, collector)
    return record.close()


if __name__ == "__main__":
    sys.exit(main())
