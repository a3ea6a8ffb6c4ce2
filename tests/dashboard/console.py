"""Uses the dashboard's actions as a person does: logs in with a link, opens pages, and fills in dialogs."""

import json
from pathlib import Path
from typing import Any, NamedTuple

from playwright import sync_api

from tests.access.probes import audit_log
from tests.harness import Cluster, User, wait_until
from tests.harness.browser import FAINT, Browser, Page

from .pages import allow_failed_requests

DIALOG = "document.querySelector('dialog[open]')"


class Request(NamedTuple):
    method: str
    path: str
    body: str = ""


class Console(Page):
    """A tab at node 1. Its user's shell is in `home`."""

    def __init__(self, browser: Browser, cluster: Cluster, home: Path) -> None:
        super().__init__(browser, 1440, 900, dark=False)
        self.cluster, self.home, self.site = cluster, home, cluster.admin.url("admin", 1)
        # Makes `act` run the command line that a dialog shows, instead of submitting it.
        self.uses_shell = False
        # The changes that the pages have sent.
        self.changes: list[Request] = []
        self.tab.on("request", self._note_change)
        self.become(cluster.admin)

    def _note_change(self, request: sync_api.Request) -> None:
        path = request.url.removeprefix(self.site)
        if request.method not in ("GET", "HEAD", "OPTIONS") and path != "/dashboard/session":
            self.changes.append(Request(request.method, path, (request.post_data_buffer or b"").decode(errors="replace")))

    def become(self, user: User) -> None:
        self.user = user.but(home=self.home, variables={"AWS_DEFAULT_REGION": "us-east-1"})
        self.go("about:blank")
        self.go(user.quorate("dashboard").strip())
        self.sees("#account span", user.name)

    def open(self, fragment: str) -> None:
        """Loads a page anew."""
        self.go("about:blank")
        self.go(f"{self.site}/#{fragment}")
        self.wait("the page", "document.querySelector('#account span') && !document.querySelector('#health.wait')")

    def begin(self, title: str, files: tuple[Path, ...] = (), **values: str | bool) -> str:
        """Opens an action's dialog and fills it in. Returns the command line that it shows."""
        sent = len(self.changes)
        button = f"[...document.querySelectorAll('button')].find((it) => it.ariaLabel === {json.dumps(title)} && !it.disabled && it.checkVisibility())"
        self.wait(f"the button {title!r}", f"((it) => it && (it.click(), true))({button})")
        for name, value in values.items():
            self.type(f"dialog [name={name}]", value)
        if files:
            self.choose_files("dialog [type=file]", *files)
            self.sees("dialog pre", "FILE", False)
        assert len(self.changes) == sent, "an action has begun before it was submitted"
        return str(self.run(f"{DIALOG}.querySelector('pre').textContent"))

    def confirm(self) -> tuple[bool, str]:
        """Returns whether the action has succeeded, and its result or its error. Closes the dialog."""
        self.click("dialog [type=submit]")
        self.wait("the action's end", f"!{DIALOG} || {DIALOG}.querySelector('.result, .error')")
        error, result = self.run(f"['.error', '.result'].map((it) => {DIALOG}?.querySelector(it)?.innerText ?? '')")
        self.close()
        return not error, error or result

    def close(self) -> None:
        self.run(f"{DIALOG}?.close()")
        self.wait("the dialog's end", "!document.querySelector('dialog')")

    def act(self, title: str, files: tuple[Path, ...] = (), **values: str | bool) -> str:
        """Carries out an action, which must succeed. Returns what it shows or prints."""
        command = self.begin(title, files, **values)
        if self.uses_shell:
            self.close()
            output = self.user.shell(command)
            self.run("dispatchEvent(new Event('quorate-acted'))")
            return output
        audited = len(self.audit())
        has_succeeded, text = self.confirm()
        assert has_succeeded, (title, text)
        wait_until(f"{title!r} in the audit log", lambda: any(it["user"] == self.user.name and it["outcome"] < "300" for it in self.audit()[audited:]))
        return text

    def refused(self, title: str, cause: str, files: tuple[Path, ...] = (), **values: str | bool) -> None:
        self.begin(title, files, **values)
        has_succeeded, text = self.confirm()
        assert not has_succeeded and cause in text, (title, text)

    def get(self, path: str) -> Any:
        return json.loads(self.cluster[1].get(path))

    def audit(self) -> list[dict[str, Any]]:
        return audit_log(self.cluster[1])

    def check(self) -> None:
        """No script has failed, no markup has been interpreted, and all text can be read."""
        allow_failed_requests(self)
        assert not self.problems, self.problems
        assert self.run("!window.bad && !document.querySelector('img')")
        assert not self.run(FAINT), self.run(FAINT)
