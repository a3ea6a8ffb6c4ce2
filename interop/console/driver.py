"""Uses the dashboard of a cluster with users as a person does: logs in, opens pages, and fills in dialogs."""

import base64
import json
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
from browser import FAINT, Browser
from secure_cluster import ADMIN, HOST, Clients, Proof

SITE = f"https://{HOST}:{ADMIN}"
PATIENCE_S = 90
NEWEST = 2**53 - 1
MARKUP = "<img src=x onerror=window.bad=1>"
DIALOG = "document.querySelector('dialog[open]')"


@dataclass(frozen=True)
class Request:
    """A request that the page has sent."""

    method: str
    path: str
    body: str


class Console:
    """One tab. If `uses_shell`, an action is not submitted: the command line that its dialog shows is run instead."""

    def __init__(self, cluster: Clients, browser: Browser) -> None:
        self.cluster = cluster
        self.browser = browser
        self.page = browser.page(1440, 900)
        self.user = cluster.admin
        self.uses_shell = False
        self.changes: list[Request] = []
        browser.listeners[self.page.session] = self.hear
        self.page.call("Security.setIgnoreCertificateErrors", ignore=True)
        self.page.call("Network.enable")
        browser.call("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(cluster.dir))

    def hear(self, message: dict[str, Any]) -> None:
        self.page.hear(message)
        if message.get("method") == "Network.requestWillBeSent":
            request = message["params"]["request"]
            path = request["url"].removeprefix(SITE)
            if request["method"] not in ("GET", "HEAD", "OPTIONS") and path != "/dashboard/session":
                self.changes.append(Request(request["method"], path, request.get("postData", "")))

    def wait(self, what: str, script: str) -> Any:
        return self.page.wait(what, script, PATIENCE_S)

    def log_in(self, folder: Path) -> None:
        self.user = folder
        self.page.go("about:blank")
        self.page.go(self.cluster.shell(folder, "quorate dashboard").strip())
        self.wait("the login", f"document.querySelector('#account span')?.textContent === {json.dumps(folder.name)}")

    def open(self, fragment: str) -> None:
        """Loads a page anew."""
        self.page.go("about:blank")
        self.page.go(f"{SITE}/#{fragment}")
        self.wait("the page", "document.querySelector('#account span') && !document.querySelector('#health.wait')")

    def text(self, selector: str) -> str:
        return str(self.page.run(f"document.querySelector({json.dumps(selector)}).innerText"))

    def sees(self, selector: str, text: str, is_there: bool = True) -> None:
        """Waits until an element has been filled, and has or lacks a text."""
        content = f"document.querySelector({json.dumps(selector)})?.textContent"
        self.wait(f"{text!r} in {selector} being {is_there}", f"{content} && {content}.includes({json.dumps(text)}) === {json.dumps(is_there)}")

    def click(self, selector: str) -> None:
        self.wait(selector, f"((it) => it && !it.disabled && (it.click(), true))(document.querySelector({json.dumps(selector)}))")

    def type(self, selector: str, value: str | bool) -> None:
        field = "checked" if isinstance(value, bool) else "value"
        self.page.run(f"""((it) => {{ it.{field} = {json.dumps(value)};
            for (const name of ["input", "change"]) it.dispatchEvent(new Event(name, {{ bubbles: true }})); }})(document.querySelector({json.dumps(selector)}))""")

    def begin(self, title: str, files: tuple[Path, ...] = (), **values: str | bool) -> str:
        """Opens an action's dialog and fills it in. Returns the command line that it shows."""
        sent = len(self.changes)
        button = f"[...document.querySelectorAll('button')].find((it) => it.ariaLabel === {json.dumps(title)} && !it.disabled && it.checkVisibility())"
        self.wait(f"the button {title!r}", f"((it) => it && (it.click(), true))({button})")
        for name, value in values.items():
            self.type(f"dialog [name={name}]", value)
        if files:
            chooser = self.page.call("Runtime.evaluate", expression="document.querySelector('dialog [type=file]')")["result"]["objectId"]
            self.page.call("DOM.setFileInputFiles", files=[str(file) for file in files], objectId=chooser)
            self.sees("dialog pre", "FILE", False)
        assert len(self.changes) == sent, "an action has begun before it was submitted"
        return str(self.page.run(f"{DIALOG}.querySelector('pre').textContent"))

    def submit(self) -> tuple[bool, str]:
        """Returns whether the action has succeeded, and its result or its error. Closes the dialog."""
        self.click("dialog [type=submit]")
        self.wait("the action's end", f"!{DIALOG} || {DIALOG}.querySelector('.result, .error')")
        error, result = self.page.run(f"['.error', '.result'].map((it) => {DIALOG}?.querySelector(it)?.innerText ?? '')")
        self.close()
        return not error, error or result

    def close(self) -> None:
        self.page.run(f"{DIALOG}?.close()")
        self.wait("the dialog's end", "!document.querySelector('dialog')")

    def act(self, title: str, files: tuple[Path, ...] = (), **values: str | bool) -> str:
        """Carries out an action, which must succeed. Returns what it shows or prints."""
        command = self.begin(title, files, **values)
        if self.uses_shell:
            self.close()
            output = self.shell(command)
            self.page.run("dispatchEvent(new Event('quorate-acted'))")
            return output
        audited = self.audit()
        has_succeeded, text = self.submit()
        assert has_succeeded, (title, text)
        self.until(f"{title!r} in the audit log", lambda: any(it not in audited and it["user"] == self.user.name and it["outcome"] < "300" for it in self.audit()))
        return text

    def refused(self, title: str, cause: str, files: tuple[Path, ...] = (), **values: str | bool) -> None:
        self.begin(title, files, **values)
        has_succeeded, text = self.submit()
        assert not has_succeeded and cause in text, (title, text)

    def until(self, what: str, condition: Callable[[], object]) -> None:
        """Waits, and meanwhile lets the browser's messages through."""
        for _ in range(PATIENCE_S * 5):
            if condition():
                return
            self.page.run("new Promise((done) => setTimeout(done, 200))")
        raise AssertionError(f"{what} did not happen")

    def shell(self, script: str) -> str:
        """Runs commands as the user who is logged in."""
        return self.cluster.shell(self.user, f'. "$1/s3.env"\nexport AWS_EC2_METADATA_DISABLED=true AWS_DEFAULT_REGION=us-east-1\n{script}')

    def get(self, path: str) -> Any:
        status, body = self.cluster.request(Proof.of(self.cluster.admin), ADMIN, "GET", path)
        assert status == 200, (path, status, body)
        return json.loads(body)

    def audit(self) -> list[dict[str, Any]]:
        """The lines in the file of the node that serves the page."""
        return [json.loads(line) for line in (self.cluster.dir / "n1/data/audit.log").read_text().split("\n")[:-1]]

    def check_page(self) -> None:
        """No script has failed, no markup has been interpreted, and all text can be read."""
        errors = [it for it in self.page.problems if "Failed to load resource" not in it]
        assert not errors, errors
        assert self.page.run("!window.bad && !document.querySelector('img')")
        assert not self.page.run(FAINT), self.page.run(FAINT)

    def screenshot(self, file: Path) -> None:
        file.write_bytes(base64.b64decode(self.page.call("Page.captureScreenshot")["data"]))
