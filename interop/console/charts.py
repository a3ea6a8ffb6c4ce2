"""The pages that only show: the overview's events, the audit log and the charts. Also the Grafana dashboard's queries."""

import json
import re
from pathlib import Path

import buckets
from driver import MARKUP, Console
from secure_cluster import ADMIN, HOST, REDIS, Proof
from user_cluster import WORKER

GRAFANA = Path(__file__).resolve().parents[2] / "packaging/monitoring/quorate-dashboard.json"


def events(console: Console) -> None:
    console.cluster.quorate("user", "add", "erin")
    console.cluster.quorate("user", "grant", "erin", f"etcd:/{MARKUP}")
    assert console.cluster.request(Proof.of(console.cluster.admin), ADMIN + WORKER, "POST", "/users/frank/grant")[0] == 409
    console.open("cluster")
    console.sees("#events", f"admin granted erin etcd:/{MARKUP}.")
    console.sees("#events", "frank", False)
    console.sees("#services", "S3")
    assert "Player" not in console.text("nav.pages")
    console.check_page()
    folded = console.page.run("""import('/dashboard/events.js').then(({ Events }) => {
        const events = new Events();
        const groups = [{ name: 'kv', reigns: [[1, 1, 10], [2, 2, 30], [3, 1, 50]] }, { name: 'files', reigns: [[1, 2, 40]] }];
        events.update([{ id: 1, unix_ms: 100, uptime_ms: 100, groups }], [], 100);
        events.setAudit([{ unix_ms: 20, user: 'ann', action: 'POST /drain/2', outcome: '200' }]);
        return events.recent.map(({ text }) => text);
    })""")
    assert folded == ["3 elections. n1 leads etcd. n2 leads Files.", "ann began to drain n2.", "n1 became leader of etcd in term 1.", "n1 started."], folded


def audit_log(console: Console) -> None:
    """More entries than a page holds, on a voter and on a worker, are each shown once."""
    proof = Proof.of(console.cluster.admin)
    for number in range(230):
        console.cluster.request(proof, ADMIN + WORKER * (number % 2), "DELETE", f"/users/paged-{number}")
    console.open("audit")
    console.sees("#audit", MARKUP, False)
    console.type("#audit-search", "paged-")
    console.sees("#audit", "/dashboard/", False)
    first = console.text("#audit")
    console.click("#audit-older")
    console.sees("#audit", "paged-0")
    numbers = re.findall(r"paged-(\d+)", first + console.text("#audit"))
    assert sorted(map(int, numbers)) == list(range(230)), numbers
    console.type("#audit-search", MARKUP)
    console.sees("#audit", f"granted erin etcd:/{MARKUP}")
    console.check_page()


def charts(console: Console) -> None:
    """Each protocol's requests reach its chart, and a worker's count too."""
    s3 = buckets.client(console.cluster)
    s3.create_bucket(Bucket="charted")
    script = f'etcdctl put a b; redis-cli --tls --cacert "$1/ca.pem" -h {HOST} -p {REDIS} set a b; quorate fs ls /; quorate zk ls /'
    wanted = {f"{name}.requests" for name in ("s3", "webhdfs", "redis", "etcd", "zookeeper")}

    def is_charted() -> bool:
        s3.put_object(Bucket="charted", Key="a", Body=b"b")
        console.shell(script)
        history = console.get("/dashboard/history/600000/144")
        return wanted <= set(history["members"]["1"]) and "files.written" in history["workers"] and not history["unanswered"]

    console.until("all services in the history", is_charted)
    console.open("redis")
    console.wait("the replicas on the voter and on the worker", "document.querySelectorAll('#redis-replicas .pill.good').length === 2")
    console.open("figures")
    for position in (1, 4):
        console.click(f"#ranges button:nth-child({position})")
        console.wait("the workers' line", "document.querySelectorAll('#plot-memory .curve[d^=M]').length === 2")
        for key in wanted:
            heights = f"document.getElementById('plot-{key}').querySelector('.curve').getAttribute('d').match(/ [\\d.]+/g)"
            console.wait(f"a line above 0 for {key}", f"{heights}?.some((y) => Number(y) < 150)")
    console.sees("#plot-memory svg", "−18 h")
    console.check_page()
    metrics = console.cluster.request(Proof.of(console.cluster.admin), ADMIN, "GET", "/metrics")[1].decode()
    asked = set(re.findall(r"quorate_s3_\w+", json.dumps(json.loads(GRAFANA.read_text()))))
    assert asked and all(f"# TYPE {name} " in metrics for name in asked), asked
