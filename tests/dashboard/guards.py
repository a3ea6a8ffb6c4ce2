"""Repeats the changes that the pages have sent, in ways that must be refused."""

import itertools
import json

from tests.access.authority import issue
from tests.access.probes import with_token
from tests.access.servers import serve_page

from .console import Console, Request

KEY_HEADER = "x-quorate-session-key"
READS = [Request("GET", path) for path in ("/users", "/invitations", "/dashboard/audit/1", "/dashboard/s3/", "/dashboard/s3/many%2Fpage.html")]
_viewers = itertools.count(1)


def replay_changes(console: Console) -> None:
    console.check()
    if console.uses_shell:
        return
    assert console.changes, "no action has run"
    requests = [*dict.fromkeys(console.changes), *READS]
    console.become(console.cluster.admin)
    _with_half_a_session(console, requests)
    _from_another_origin(console, requests)
    console.become(console.cluster.add_user(f"viewer-{next(_viewers)}", "status"))
    statuses = _fetch(console, requests, headers=_key(console))
    assert set(statuses) == {403}, list(zip(requests, statuses, strict=True))


def _key(console: Console) -> dict[str, str]:
    return {KEY_HEADER: console.run("localStorage.getItem('quorate-session-key')")}


def _fetch(console: Console, requests: list[Request], **options: object) -> list[int]:
    """Sends requests from the open page. One whose answer the page may not see has the status 0."""
    calls = ([console.site + it.path, {"method": it.method, "body": it.body or None, "credentials": "include", **options}] for it in requests)
    return [console.run(f"fetch(...{json.dumps(it)}).then((it) => it.status, () => 0)") for it in calls]


def _with_half_a_session(console: Console, requests: list[Request]) -> None:
    """A whole session is also refused from another origin, for a backup's data, and for a further session."""
    [stored] = console.tab.context.cookies(console.site)
    cookie, key = {"Cookie": f"{stored['name']}={stored['value']}"}, _key(console)
    attempts = (cookie, key, cookie | {KEY_HEADER: "wrong"}, cookie | key | {"Origin": f"https://{console.cluster[1].host.address}:1"})
    with with_token(console.cluster).http() as connection:
        for method, path, _ in requests:
            assert [connection.request(method, path, headers=it).status for it in attempts] == [401, 401, 401, 403], (method, path)
        for method, path, status in (("GET", "/backup/records", 401), ("POST", "/dashboard/links", 401), ("POST", "/dashboard/session", 401), ("POST", "/drain/99", 404)):
            assert connection.request(method, path, headers=cookie | key).status == status, path


def _from_another_origin(console: Console, requests: list[Request]) -> None:
    """The page is at another port of the node's host, so the browser sends the session's cookie with its requests."""
    host, key, audited = console.cluster[1].host, _key(console), console.audit()
    with host.enter(), serve_page(host.address, issue(console.home / "other"), "<title>other</title><body><iframe name=result></iframe>") as (address, _):
        console.go(f"https://{address}")
        console.wait("the other page", "document.title === 'other'")
        assert console.run("localStorage.length") == 0
        assert {*_fetch(console, requests), *_fetch(console, requests, mode="no-cors"), *_fetch(console, requests, headers=key)} == {0}
        for path in {it.path for it in requests if it.method == "POST"}:
            form = json.dumps({"method": "POST", "action": console.site + path, "target": "result"})
            console.run(f"""new Promise((done) => {{ document.querySelector('iframe').onload = () => done();
                document.body.appendChild(Object.assign(document.createElement('form'), {form})).submit(); }})""")
        console.go("about:blank")
    assert console.audit() == audited
    console.problems.clear()
