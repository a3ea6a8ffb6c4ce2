"""Repeats every change that the pages have sent, in ways that must be refused."""

import contextlib
import http.server
import json
import ssl
import subprocess
import threading
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path

from driver import SITE, Console, Request
from secure_cluster import ADMIN, HOST, Proof

KEY_HEADER = "x-quorate-session-key"
READS = [Request("GET", path, "") for path in ("/users", "/invitations", "/dashboard/audit/1", "/dashboard/s3/", "/dashboard/s3/many%2Fpage.html")]


def sent_by_the_pages(console: Console) -> list[Request]:
    changes = list(dict.fromkeys(console.changes))
    assert changes, "no action has run"
    return changes + READS


def repeat(console: Console, requests: list[Request], options: str) -> list[int]:
    """Sends requests from the open page. One whose answer the page may not see has the status 0."""
    sent = list(console.changes)
    statuses = console.page.run(f"""(async () => {{
        const statuses = [];
        for (const {{ method, path, body }} of {json.dumps([asdict(it) for it in requests])}) {{
            const answer = fetch({json.dumps(SITE)} + path, {{ method, body: body || undefined, credentials: "include", {options} }});
            statuses.push(await answer.then((it) => it.status, () => 0));
        }}
        return statuses;
    }})()""")
    console.changes = sent
    return list(statuses)


def key_of(console: Console) -> str:
    return str(console.page.run("localStorage.getItem('quorate-session-key')"))


def without_the_grant(console: Console) -> str:
    requests = sent_by_the_pages(console)
    console.cluster.quorate("user", "add", "viewer", "--grant=status")
    console.log_in(console.cluster.dir / "viewer")
    try:
        for page, problem, grant in (("s3", "s3", "s3"), ("users", "users", "admin"), ("nodes", "invitations", "members"), ("audit", "audit", "admin")):
            console.open(page)
            console.sees(f"#{problem}-problem", f"“{grant}”")
        for page in ("s3", "redis", "nodes", "users", "settings"):
            console.open(page)
            buttons = f"[...document.querySelectorAll('#page-{page} button[aria-label]')]"
            console.wait("disabled buttons that name their grant", f"{buttons}.length && {buttons}.every((it) => it.disabled && it.title)")
        statuses = repeat(console, requests, f"headers: {json.dumps({KEY_HEADER: key_of(console)})}")
        assert set(statuses) == {403}, list(zip(requests, statuses, strict=True))
    finally:
        console.log_in(console.cluster.admin)
    return f"{len(requests)} requests"


def with_a_narrow_grant(console: Console) -> None:
    console.cluster.quorate("user", "add", "keeper", "--grant=status", "--grant=members")
    console.log_in(console.cluster.dir / "keeper")
    try:
        console.open("nodes")
        console.act("Invite hosts")
        console.cluster.quorate("user", "revoke", "keeper", "members")
        console.refused("Invite hosts", "needs the grant `members`")
    finally:
        console.log_in(console.cluster.admin)


class EmptyPage(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("content-type", "text/html")
        self.end_headers()
        self.wfile.write(b"<title>other</title><body><iframe name=result></iframe>")

    def log_message(self, format: str, *args: object) -> None:
        pass


@contextlib.contextmanager
def other_origin(directory: Path) -> Iterator[str]:
    """Another port of the same host. The browser sends the session's cookie with its pages' requests."""
    key, certificate = directory / "other.key", directory / "other.pem"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=other", "-keyout", key, "-out", certificate], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    with http.server.ThreadingHTTPServer((HOST, 0), EmptyPage) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"https://{HOST}:{server.server_port}"
        server.shutdown()


def from_another_origin(console: Console) -> str:
    requests = sent_by_the_pages(console)
    console.open("cluster")
    headers = json.dumps({KEY_HEADER: key_of(console)})
    audited = console.audit()
    with other_origin(console.cluster.dir) as origin:
        console.page.go(origin)
        console.wait("the other page", "document.title === 'other'")
        assert console.page.run("localStorage.length") == 0
        for options in ("", "mode: 'no-cors'", f"headers: {headers}"):
            assert set(repeat(console, requests, options)) == {0}, options
        for path in {it.path for it in requests if it.method == "POST"}:
            form = json.dumps({"method": "POST", "action": SITE + path, "target": "result"})
            console.page.run(f"""new Promise((done) => {{ document.querySelector('iframe').onload = () => done();
                document.body.appendChild(Object.assign(document.createElement('form'), {form})).submit(); }})""")
    assert console.audit() == audited
    console.page.problems.clear()
    console.log_in(console.cluster.admin)
    return f"{len(requests)} requests"


def with_half_a_session(console: Console) -> None:
    """The cookie alone reads no data and changes nothing, and a whole session is refused from another origin, for backups' data, and for a further session."""
    [cookie] = console.page.call("Network.getCookies", urls=[SITE])["cookies"]
    only_cookie = {"Cookie": f"{cookie['name']}={cookie['value']}"}
    session = only_cookie | {KEY_HEADER: key_of(console)}

    def status(request: Request, headers: dict[str, str]) -> int:
        with contextlib.closing(console.cluster.connect(Proof(), ADMIN)) as connection:
            connection.request(request.method, request.path, None, headers)
            return connection.getresponse().status

    for request in sent_by_the_pages(console):
        assert status(request, session | {"Origin": f"https://{HOST}:1"}) == 403, request
        assert status(request, {KEY_HEADER: session[KEY_HEADER]}) == 401, request
        assert status(request, only_cookie) == status(request, only_cookie | {KEY_HEADER: "wrong"}) == 401, request
    for method, path, expected in (("GET", "/backup", 401), ("POST", "/dashboard/links", 401), ("POST", "/dashboard/session", 401), ("POST", "/drain/99", 404)):
        assert status(Request(method, path, ""), session) == expected, path
