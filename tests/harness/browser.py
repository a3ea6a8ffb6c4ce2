"""A headless Chromium, driven through the DevTools protocol over a pipe.

    with Browser() as browser, browser.page() as page:
        page.log_in(cluster.admin, "files")
        page.sees("#page-files", "words.txt")

Start it after the cluster: Chromium aborts its requests when the host's addresses change.
"""

from __future__ import annotations

import base64
import contextlib
import itertools
import json
import os
import select
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

from . import processes
from .waiting import PATIENCE_S, wait_until

if TYPE_CHECKING:
    from .user import At, User

Message = dict[str, Any]
FLAGS = ("--headless=new --no-sandbox --disable-gpu --hide-scrollbars --no-first-run --disable-extensions --disable-background-networking "
         "--disable-component-update --remote-debugging-pipe")
# Lists the texts whose contrast is below 4.5, as WCAG 2 defines it (1.4.3). Disabled controls are exempt.
FAINT = """(() => {
  const parts = (colour) => colour.match(/[\\d.]+/g).map(Number);
  const over = ([r, g, b, a = 1], under, share = 1) => [r, g, b].map((part, i) => part * a * share + under[i] * (1 - a * share));
  const behind = (e) => (e ? over(parts(getComputedStyle(e).backgroundColor), behind(e.parentElement)) : [255, 255, 255]);
  const opacity = (e) => (e ? Number(getComputedStyle(e).opacity) * opacity(e.parentElement) : 1);
  const linear = (part) => (part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4);
  const light = (colour) => colour.reduce((sum, part, i) => sum + [0.2126, 0.7152, 0.0722][i] * linear(part / 255), 0.05);
  const contrast = (e) => {
    const [text, ground] = [over(parts(getComputedStyle(e).color), behind(e), opacity(e)), behind(e)].map(light);
    return Math.max(text, ground) / Math.min(text, ground);
  };
  const says = (e) => e instanceof HTMLElement && e.checkVisibility() && [...e.childNodes].some((child) => child.nodeType === 3 && child.data.trim());
  const faint = [...document.body.querySelectorAll("*")].filter((e) => says(e) && !e.closest(":disabled") && contrast(e) < 4.5);
  return [...new Set(faint.map((e) => `${e.tagName} .${e.className}: ${e.textContent.slice(0, 30)}: ${contrast(e).toFixed(2)}`))].slice(0, 9);
})()"""
# How Chromium answers a command whose page was replaced before the reply.
NAVIGATED = ("Inspected target navigated or closed", "Execution context was destroyed.", "Cannot find default execution context")


class Navigated(AssertionError):
    """The page was replaced while a command was running in it."""


def element(selector: str) -> str:
    """The JavaScript expression for the first match."""
    return f"document.querySelector({json.dumps(selector)})"


class Browser:
    def __enter__(self) -> Self:
        self.profile = tempfile.mkdtemp(prefix="browser-")
        (commands, self._commands), (self._replies, replies) = os.pipe(), os.pipe()
        # Chromium reads from descriptor 3 and writes to 4.
        line = f"exec chromium --user-data-dir={self.profile} {FLAGS} about:blank 3<&0 4>&1 </dev/null >/dev/null 2>&1"
        self.process = subprocess.Popen(["sh", "-c", line], stdin=commands, stdout=replies)
        os.close(commands)
        os.close(replies)
        self._ids, self._unread = itertools.count(1), b""
        # What receives the events of each session.
        self.listeners: dict[str, Callable[[Message], None]] = {}
        return self

    def __exit__(self, *_: object) -> None:
        processes.kill(self.process.pid, *processes.descendants(self.process.pid))
        self.process.wait()
        os.close(self._commands)
        os.close(self._replies)
        shutil.rmtree(self.profile, ignore_errors=True)

    def page(self, width: int = 1280, height: int = 900, dark: bool = False) -> Page:
        return Page(self, width, height, dark)

    def call(self, method: str, session: str | None = None, **params: Any) -> Any:
        request = {"id": next(self._ids), "method": method, "params": params, **({"sessionId": session} if session else {})}
        os.write(self._commands, json.dumps(request).encode() + b"\0")
        end = time.monotonic() + PATIENCE_S
        while time.monotonic() < end:
            for reply in self.read(0.5):
                if reply.get("id") == request["id"]:
                    if reply.get("error", {}).get("message") in NAVIGATED:
                        raise Navigated(f"{method}: {reply['error']}")
                    assert "error" not in reply, f"{method}: {reply['error']}"
                    return reply["result"]
        raise AssertionError(f"the browser does not answer {method}")

    def read(self, timeout: float) -> list[Message]:
        """Returns the messages that have arrived, and passes each to its listener."""
        if not select.select([self._replies], [], [], timeout)[0]:
            return []
        received = os.read(self._replies, 1 << 20)
        assert received, "the browser has ended"
        *whole, self._unread = (self._unread + received).split(b"\0")
        messages = [json.loads(it) for it in whole]
        for message in messages:
            if listener := self.listeners.get(message.get("sessionId")):
                listener(message)
        return messages


class Page:
    """A tab. `problems` collects the errors of its console."""

    def __init__(self, browser: Browser, width: int, height: int, dark: bool) -> None:
        self.browser = browser
        self.problems: list[str] = []
        self.target = browser.call("Target.createTarget", url="about:blank")["targetId"]
        self.session = browser.call("Target.attachToTarget", targetId=self.target, flatten=True)["sessionId"]
        browser.listeners[self.session] = self.hear
        for domain in ("Runtime", "Log", "Page", "DOM"):
            self.call(f"{domain}.enable")
        # Each test cluster has its own CA.
        self.call("Security.setIgnoreCertificateErrors", ignore=True)
        self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": "dark" if dark else "light"}])
        self.resize(width, height)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.browser.listeners.pop(self.session)
        self.browser.call("Target.closeTarget", targetId=self.target)

    def call(self, method: str, **params: Any) -> Any:
        return self.browser.call(method, self.session, **params)

    def hear(self, message: Message) -> None:
        method, params = message.get("method"), message.get("params", {})
        if method == "Runtime.exceptionThrown":
            details = params["exceptionDetails"]
            self.problems.append(details.get("exception", {}).get("description", details["text"]))
        elif method == "Log.entryAdded" and params["entry"]["level"] == "error":
            self.problems.append(f"{params['entry']['text']} {params['entry'].get('url', '')}")
        elif method == "Runtime.consoleAPICalled" and params["type"] == "error":
            self.problems.append(str([argument.get("value") for argument in params["args"]]))

    def resize(self, width: int, height: int) -> None:
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=width < 600)

    def go(self, url: str) -> None:
        self.call("Page.navigate", url=url)

    def log_in(self, user: User, fragment: str = "", at: At = None) -> None:
        """Opens a page of a node's dashboard. All tabs share the session, which ends when the node does."""
        site = user.url("admin", at)
        if user.token:
            self.go(f"{site}/dashboard/login")
            self.wait("the login form", "location.pathname === '/dashboard/login' && document.readyState === 'complete'")
            self.submit("#token", user.token)
            self.sees("#account span", user.name)
            self.run(f"location.hash = {json.dumps(fragment)}")
        else:
            self.go(f"{site}/#{fragment}")

    def run(self, script: str) -> Any:
        """The value of an expression."""
        result = self.call("Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True)
        assert "exceptionDetails" not in result, f"{script}: {result['exceptionDetails'].get('exception', {}).get('description')}"
        return result["result"].get("value")

    def wait(self, what: str, script: str, seconds: float = PATIENCE_S) -> Any:
        """Returns the first true value of an expression."""
        guarded = f"((value) => (value instanceof Node ? true : value))(document.readyState !== 'loading' && ({script}))"

        def look() -> Any:
            with contextlib.suppress(Navigated):
                return self.run(guarded)

        try:
            return wait_until(what, look, seconds)
        except BaseException as error:
            with contextlib.suppress(Navigated):
                error.add_note(f"the page says: {self.run('document.body?.innerText.slice(0, 900)')}\nits errors: {self.problems}")
            raise

    def text(self, selector: str) -> str:
        return str(self.run(f"{element(selector)}.innerText"))

    def sees(self, selector: str, text: str, is_there: bool = True) -> None:
        """Waits until an element has been filled, and has or lacks a text."""
        content = f"{element(selector)}?.textContent"
        self.wait(f"{text!r} in {selector} being {is_there}", f"{content} && {content}.includes({json.dumps(text)}) === {json.dumps(is_there)}")

    def click(self, selector: str, text: str = "") -> None:
        """Waits for an enabled element, with exactly this text if one is given."""
        fits = f"!it.disabled && it.textContent === {json.dumps(text)}" if text else "!it.disabled"
        self.wait(f"{selector} {text}", f"[...document.querySelectorAll({json.dumps(selector)})].some((it) => {fits} && (it.click(), true))")

    def type(self, selector: str, value: str | bool) -> None:
        self.run(f"""((it) => {{ it.{"checked" if isinstance(value, bool) else "value"} = {json.dumps(value)};
            for (const name of ["input", "change"]) it.dispatchEvent(new Event(name, {{ bubbles: true }})); }})({element(selector)})""")

    def submit(self, selector: str, value: str) -> None:
        """Fills in a field, and submits its form."""
        with contextlib.suppress(Navigated):
            self.run(f"((it) => {{ it.value = {json.dumps(value)}; it.form.requestSubmit(); }})({element(selector)})")

    def choose_files(self, selector: str, *files: Path) -> None:
        chooser = self.call("Runtime.evaluate", expression=element(selector))["result"]["objectId"]
        self.call("DOM.setFileInputFiles", files=[str(file) for file in files], objectId=chooser)

    def press(self, key: str) -> None:
        for kind in ("keyDown", "keyUp"):
            self.call("Input.dispatchKeyEvent", type=kind, key=key, text=key if len(key) == 1 else "")

    def screenshot(self, file: Path) -> None:
        file.write_bytes(base64.b64decode(self.call("Page.captureScreenshot")["data"]))
