"""Links, tokens and sessions: with the users of a cluster from `init`, and with the file of tokens of a set-up by hand."""

import pytest

from tests.harness import Cluster, ManualCluster, User, tools
from tests.harness.browser import FAINT

from .pages import allow_failed_requests

AT_LOGIN = "location.pathname === '/dashboard/login' && document.readyState === 'complete'"
EDIT = "import('/dashboard/edits.js').then((it) => it.send({ act: 'create_znode', path: '/from-the-page', data: '' }))"
CONFIG = {"dashboard_edits": "admins"}


@pytest.fixture(scope="module")
def shared():
    with Cluster(1, config=CONFIG) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def by_hand():
    with ManualCluster(1, config=CONFIG | {"admin_access.tokens": "../home/tokens"}, start=False) as cluster:
        cluster.admin = add_token(cluster, "ann", "admin")
        cluster.start()
        cluster.wait_until_serving()
        yield cluster


@pytest.fixture(scope="module", params=["shared", "by_hand"])
def site(request):
    return request.getfixturevalue(request.param)


def add_token(cluster, name, role):
    token = cluster.quorate(f"token --role {role} --name {name} --file tokens | tee {name}").strip()
    return cluster.admin.but(name=name, token=token, variables=cluster.admin.variables | {"QUORATE_ADMIN_TOKEN_FILE": name})


def add_viewer(site, name):
    return site.add_user(name, "status", "backup") if site.admin.folder else add_token(site, name, "viewer")


def status(site, request, **headers):
    with User(site, ca=site.admin.ca).http() as connection:
        return connection.request(*request.split(), headers=headers).status


def cookie_of(user):
    header = user.but(certificate=None).request("POST", "/dashboard/session").ok().headers["Set-Cookie"]
    assert "HttpOnly; SameSite=Strict" in header
    return header.split(";")[0]


@pytest.mark.needs(tools.CHROMIUM)
def test_a_link_logs_in_once_and_a_token_at_any_time(site, page):
    url, link = site.admin.url("admin"), site.quorate("dashboard").strip()
    page.go(link)
    page.sees("body:has(#nodes .pill) #account span", site.admin.name)
    assert page.run("location.href") == f"{url}/" and not page.problems
    assert page.run(EDIT) == {"done": True, "revision": None}
    page.run("location.hash = 'znodes'")
    page.sees("#page-znodes", "from-the-page")
    page.click("#account button")
    page.wait("the login", AT_LOGIN)
    page.go(link)
    page.sees("#error", "used before")
    page.go(url)
    page.wait("the login", f"{AT_LOGIN} && !document.getElementById('error').textContent")
    page.submit("#token", "wrong")
    page.sees("#error", "does not accept")
    assert not page.run(FAINT)
    page.submit("#token", add_viewer(site, "bob").token)
    page.sees("body:has(#nodes .pill) #account span", "bob")
    assert ("needs the grant" if site.admin.folder else "needs the role") in page.run(EDIT)["error"]
    page.go(f"{url}/dashboard/sign-in")
    page.wait("the login, for an administrator's token", AT_LOGIN)
    allow_failed_requests(page)


def test_the_cookie_opens_only_the_pages_and_the_status(site):
    cookie = cookie_of(site.admin)
    assert status(site, "GET /dashboard/me", Cookie=cookie) == 200
    # The set-up by hand runs no jobs.
    assert status(site, "GET /jobs", Cookie=cookie) == (200 if site.admin.folder else 404)
    for request in ("GET /backup/records", "POST /lead/1", "POST /config", "POST /dashboard/links", "POST /dashboard/session", "POST /dashboard/edits",
                    "GET /dashboard/znodes/", "GET /dashboard/keys/0/", "GET /dashboard/webhdfs/v1/?op=LISTSTATUS", "GET /jobs/1/logs/1-map-0.0",
                    "GET /redis/instances/cache/password"):
        assert status(site, request, Cookie=cookie) == 401, request
    assert [status(site, "GET /dashboard/app.js"), status(site, "GET /dashboard/login")] == [401, 200]
    assert status(site, "GET /status", Cookie=cookie[:-1]) == 401
    assert status(site, "GET /status", Cookie=cookie, Origin=site.admin.url("admin", f"{site[1].host.address}:1")) == 403
    assert [status(site, it, Cookie=cookie) for it in ("POST /dashboard/logout", "GET /status")] == [200, 401]


def test_sessions_and_links_end_with_their_credential(site):
    viewer = add_viewer(site, "leaver")
    cookie, code = cookie_of(viewer), viewer.quorate("dashboard").strip().split("=")[1]
    assert status(site, "GET /status", Cookie=cookie) == 200
    site.admin.shell("quorate user remove leaver" if site.admin.folder else "sed -i '/ leaver /d' tokens")
    assert status(site, "GET /status", Cookie=cookie) == status(site, "POST /dashboard/session", **{"X-Quorate-Link": code}) == 401


def test_a_session_loses_a_revoked_grant(shared):
    cookie = cookie_of(add_viewer(shared, "loser"))
    assert [status(shared, it, Cookie=cookie) for it in ("GET /metrics", "GET /backup/records")] == [200, 401]
    shared.quorate("user revoke loser status")
    assert status(shared, "GET /metrics", Cookie=cookie) == 403


def test_the_harness_keeps_waiting_while_one_page_replaces_another(page, tmp_path):
    (tmp_path / "first.html").write_text("<title>first</title>")
    (tmp_path / "second.html").write_text("<title>second</title>")
    page.go(f"file://{tmp_path}/first.html")
    page.wait("the first page", "document.title === 'first'")
    page.wait("the second page", "document.title === 'second' || new Promise(() => location.assign('second.html'))")
