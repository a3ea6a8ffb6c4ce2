"""The system's Chromium, headless and driven by Playwright.

    with Browser() as browser, browser.page() as page:
        page.log_in(cluster.admin, "files")
        page.sees("#page-files", "words.txt")

Start it after the cluster: Chromium aborts its requests when the host's addresses change.
"""

from __future__ import annotations

import contextlib
import json
import shutil
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

from playwright.sync_api import ConsoleMessage, Error, sync_playwright

from .waiting import PATIENCE_S, wait_until

if TYPE_CHECKING:
    from .user import At, User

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


class Navigated(AssertionError):
    """The page was replaced while a command was running in it."""


def element(selector: str) -> str:
    """The JavaScript expression for the first match."""
    return f"document.querySelector({json.dumps(selector)})"


class Browser:
    """A thread can have only one at a time."""

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as cleanup:
            playwright = cleanup.enter_context(sync_playwright())
            self.chromium = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=["--disable-gpu"])
            cleanup.callback(self.chromium.close)
            self._cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._cleanup.close()

    def page(self, width: int = 1280, height: int = 900, dark: bool = False) -> Page:
        return Page(self, width, height, dark)


class Page:
    """A tab with cookies of its own. `tab` is Playwright's page, and `problems` collects the errors of its console."""

    def __init__(self, browser: Browser, width: int, height: int, dark: bool) -> None:
        self.problems: list[str] = []
        # Each test cluster has its own CA.
        self.tab = browser.chromium.new_page(ignore_https_errors=True, viewport={"width": width, "height": height}, is_mobile=width < 600,
                                             color_scheme="dark" if dark else "light")
        self.tab.set_default_timeout(PATIENCE_S * 1000)
        self.tab.on("pageerror", lambda error: self.problems.append(error.stack or error.message))
        self.tab.on("console", self._note_error)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.tab.close()

    def _note_error(self, message: ConsoleMessage) -> None:
        if message.type == "error":
            self.problems.append(f"{message.text} {message.location['url']}")

    def resize(self, width: int, height: int) -> None:
        self.tab.set_viewport_size({"width": width, "height": height})

    def go(self, url: str) -> None:
        self.tab.goto(url, wait_until="commit")

    def log_in(self, user: User, fragment: str = "", at: At = None) -> None:
        """Opens a page of a node's dashboard. The session ends when the node does."""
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
        """The value of an expression. Playwright calls a value that is a function."""
        try:
            return self.tab.evaluate(script)
        except Error as error:
            raise (Navigated if "Execution context was destroyed" in error.message else AssertionError)(f"{script}: {error.message}") from None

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
        return self.tab.inner_text(selector)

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
        self.tab.set_input_files(selector, files)

    def press(self, key: str) -> None:
        self.tab.keyboard.press(key)

    def screenshot(self, file: Path) -> None:
        self.tab.screenshot(path=file)
