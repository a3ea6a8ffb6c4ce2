"""The dashboard's login, in a real browser: links, tokens, sessions and their ends.

    login.py --quorate target/release/quorate
"""

import argparse
import hashlib
import json
import os
import subprocess
import sys
import tempfile
import urllib.error
import urllib.request
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
from browser import FAINT, Browser
from cluster import QuorateCluster, Record

USERS = {"ann": "admin", "bob": "viewer"}
AT_LOGIN = "location.pathname === '/dashboard/login' && document.readyState === 'complete'"


def token(name):
    return f"the-token-of-{name}"


def write_tokens(place, names):
    Path(place, "tokens").write_text("".join(f"{USERS[name]} {name} {hashlib.sha256(token(name).encode()).hexdigest()}\n" for name in names))


class Login:
    def __init__(self, cluster, browser, place):
        self.cluster, self.browser, self.place = cluster, browser, place
        self.site = "http://" + cluster.members()[1]["admin"]

    def link(self, name):
        file = Path(self.place, name)
        file.write_text(token(name))
        command = [self.cluster.binary, "dashboard", "--cluster", self.site]
        return subprocess.run(command, env=os.environ | {"QUORATE_ADMIN_TOKEN_FILE": str(file)}, capture_output=True, text=True, timeout=60, check=True).stdout.strip()

    def ask(self, request, **headers):
        method, path = request.split()
        try:
            with urllib.request.urlopen(urllib.request.Request(self.site + path, method=method, headers=headers), timeout=20) as answer:
                return answer.status, answer.headers
        except urllib.error.HTTPError as error:
            return error.code, error.headers

    def session(self, name):
        status, headers = self.ask("POST /dashboard/session", Authorization="Bearer " + token(name))
        assert status == 200 and "HttpOnly; SameSite=Strict" in headers["Set-Cookie"], (status, headers)
        return headers["Set-Cookie"].split(";")[0]

    def in_browser(self):
        def logged_in(name):
            page.wait(f"{name}'s dashboard", f"document.querySelector('#account span')?.textContent === '{name}' && document.querySelector('#nodes .pill')", 60)

        def enter(text):
            page.run(f"document.getElementById('token').value = {json.dumps(text)}; document.getElementById('login').requestSubmit()")

        def edit():
            return page.run("import('/dashboard/edits.js').then((it) => it.send({ act: 'create_znode', path: '/from-the-page', data: '' }))")

        with self.browser.page() as page:
            link = self.link("ann")
            page.go(link)
            logged_in("ann")
            assert page.run("location.href") == self.site + "/" and not page.problems, page.problems
            assert edit() == {"done": True, "revision": None}
            page.run("location.hash = 'znodes'")
            page.wait("the new znode", "document.getElementById('page-znodes').textContent.includes('from-the-page')")
            page.run("document.querySelector('#account button').click()")
            page.wait("the login", AT_LOGIN)
            page.go(link)
            page.wait("the refusal of a used link", "document.getElementById('error')?.textContent.includes('used before')")
            page.go(self.site + "/")
            page.wait("the login", AT_LOGIN + " && !document.getElementById('error').textContent")
            enter("wrong")
            page.wait("the refusal of a token", "document.getElementById('error').textContent.includes('does not accept')")
            assert not page.run(FAINT), page.run(FAINT)
            enter(token("bob"))
            logged_in("bob")
            assert "needs the role" in edit()["error"]
            page.go(self.site + "/dashboard/sign-in")
            page.wait("the login, for an admin's token", AT_LOGIN)

    def rights(self):
        ann, bob = self.session("ann"), self.session("bob")
        for cookie, request, expected in [
            (ann, "GET /dashboard/me", 200),
            (ann, "GET /jobs", 200),
            (ann, "GET /backup", 401),
            (ann, "POST /lead/1", 401),
            (ann, "POST /config", 401),
            (ann, "POST /dashboard/links", 401),
            (ann, "POST /dashboard/session", 401),
            (bob, "GET /status", 200),
            (ann, "POST /dashboard/edits", 401),
            (ann, "GET /dashboard/znodes/", 401),
            (ann, "GET /dashboard/keys/0/", 401),
            (ann, "GET /dashboard/webhdfs/v1/?op=LISTSTATUS", 401),
            (ann, "GET /jobs/1/logs/1-map-0.0", 401),
            (ann, "GET /redis/instances/cache/password", 401),
            (ann[:-1], "GET /status", 401),
            ("", "GET /dashboard/app.js", 401),
            ("", "GET /dashboard/login", 200),
        ]:
            assert self.ask(request, Cookie=cookie)[0] == expected, (cookie, request)
        assert self.ask("GET /status", Cookie=ann, Origin="http://127.0.0.1:1")[0] == 403
        assert self.ask("POST /dashboard/logout", Cookie=ann)[0] == 200
        assert self.ask("GET /status", Cookie=ann)[0] == 401

    def revoked(self):
        cookie, code = self.session("bob"), self.link("bob").split("=")[1]
        write_tokens(self.place, ["ann"])
        assert self.ask("GET /status", Cookie=cookie)[0] == 401
        assert self.ask("POST /dashboard/session", **{"X-Quorate-Link": code})[0] == 401


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    binary, record = parser.parse_args().quorate, Record()
    with tempfile.TemporaryDirectory() as place:
        write_tokens(place, USERS)
        Path(place, "ann").write_text(token("ann"))
        os.environ["QUORATE_ADMIN_TOKEN_FILE"] = os.path.join(place, "ann")  # for `quorate up`
        Path(place, "config.toml").write_text('dashboard_edits = "admins"\n[admin_access]\ntokens = "tokens"\n')
        with QuorateCluster(binary, 1, config=os.path.join(place, "config.toml")) as cluster, Browser() as browser:
            login = Login(cluster, browser, place)
            record.case("a link logs in once, and so does a token", login.in_browser)
            record.case("a session opens only the dashboard", login.rights)
            record.case("a revoked token ends its sessions and links", login.revoked)
    return record.close()


if __name__ == "__main__":
    sys.exit(main())
