"""The web page in the machine's Chromium."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from playwright.sync_api import BrowserContext, Locator, Page, expect, sync_playwright
from waiting import WAIT_S_MAX


@contextmanager
def chromium() -> Iterator[BrowserContext]:
    """It can reach loopback only. Its zone is not UTC, so that times which depend on it show."""
    program = shutil.which("chromium") or shutil.which("chromium-browser")
    if program is None:
        pytest.skip("BROWSER TESTS SKIPPED: there is no chromium")
    offline = ["--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
    expect.set_options(timeout=WAIT_S_MAX * 1000)
    with (
        sync_playwright() as playwright,
        playwright.chromium.launch(
            executable_path=program, args=[*offline, "--disable-gpu"]
        ) as one,
    ):
        context = one.new_context(timezone_id="Asia/Tokyo")
        context.set_default_timeout(WAIT_S_MAX * 1000)
        yield context


@contextmanager
def opened(browser: BrowserContext, port: int) -> Iterator[Page]:
    """Fails at its end if a script has failed, or has broken the Content-Security-Policy."""
    with browser.new_page() as page:
        errors = []
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.on("console", lambda line: line.type == "error" and errors.append(line.text))
        try:
            page.goto(f"http://127.0.0.1:{port}/")
            yield page
        finally:
            assert [one for one in errors if "Failed to load resource" not in one] == []


def named(page: Page, role: str, name: str) -> Locator:
    """An element as a screen reader finds it."""
    return page.get_by_role(role, name=name, exact=True)


def write(page: Page, sql: str) -> None:
    editor = named(page, "textbox", "SQL")
    editor.press("Control+a")
    editor.press("Delete")
    page.keyboard.insert_text(sql)


def run(page: Page, sql: str) -> None:
    write(page, sql)
    page.keyboard.press("Control+Enter")
