"""The web page in the machine's Chromium."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from urllib.parse import urlencode

import pytest
from playwright.sync_api import BrowserContext, Locator, Page, expect, sync_playwright
from waiting import WAIT_S_MAX

MARKUP = "<img src=x onerror=alert(1)><i>\"a.b'</i>"
DRAWN = """async (canvas) => {
    const { Chart } = await import("/console/vendor/charts.js");
    return Chart.getChart(canvas).data.datasets.map(({ data }) => data);
}"""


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
def opened(
    browser: BrowserContext, port: int, fragment: str = "", token: str = ""
) -> Iterator[Page]:
    """Fails at its end if a script has failed, or has broken the Content-Security-Policy."""
    with browser.new_page() as page:
        errors = []
        page.on("pageerror", lambda error: errors.append(error.stack or str(error)))
        page.on("console", lambda line: line.type == "error" and errors.append(line.text))
        try:
            page.goto(f"http://127.0.0.1:{port}/{fragment}")
            if token:
                page.get_by_label("Token").fill(token)
                page.keyboard.press("Enter")
                expect(page.locator("nav [aria-current]")).to_be_visible()
            yield page
        finally:
            errors = [one for one in errors if "Failed to load resource" not in one]
            assert not errors, errors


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


def load(server, name: str, documents: list, **settings) -> None:
    with server.connect() as connection:
        connection.create_collection(name, shards=1, log_partitions=1, **settings)
    append(server, name, documents)


def append(server, name: str, documents: list) -> None:
    with server.connect() as connection:
        token = connection.append(name, documents)
        connection.execute(f"SELECT count(*) FROM {name}", min_positions=token).fetchall()


def drawn(page, name: str) -> list:
    return page.get_by_role("img", name=name).evaluate(DRAWN)


def press(page: Page, *keys: str) -> None:
    for key in keys:
        page.keyboard.press(key)


def tab_to(page: Page, role: str, name: str, *keys: str) -> None:
    """Reaches a control with Tab or Shift-Tab alone, and presses keys there."""
    target = named(page, role, name).first
    expect(target).to_be_enabled()
    # 0 if it has the focus. The bit 4 is set if the focus is further down in the document.
    order = "one => (one.getRootNode().host ?? one).compareDocumentPosition(document.activeElement)"
    for _ in range(300):
        if not (position := target.evaluate(order)):
            return press(page, *keys)
        press(page, "Shift+Tab" if position & 4 else "Tab")
    raise AssertionError(f"the keyboard can't reach the {role} {name}")


def link_to(view: str, **state) -> str:
    return f"#{view}?{urlencode(state, doseq=True)}"


def visit(page: Page, view: str, **state) -> None:
    """Follows a link, and returns when the page has seen it."""
    follow = "hash => new Promise(done => { onhashchange = () => done(); location.hash = hash })"
    expect(page.locator("nav [aria-current]")).to_be_visible()
    page.evaluate(follow, link_to(view, **state))


def shared_link(page: Page, pinned: bool = True) -> str:
    """The fragment of the link that Share offers."""
    tab_to(page, "button", "Share", "Enter")
    page.get_by_role("checkbox").set_checked(pinned)
    link = named(page, "textbox", "Link").input_value()
    press(page, "Escape")
    return link[link.index("#") :]


def assert_text(page: Page, selector: str, text: str = MARKUP) -> None:
    """The text is shown, and none of it has become an element."""
    expect(page.locator(selector).filter(has_text=text).first).to_be_visible()
    assert page.locator("img[src=x], i").count() == 0


def view_reader(server, view: str, sql: str) -> str:
    """Returns the token of a user who may read only a new view, with one query at a time."""
    with server.connect() as admin:
        admin.execute(f"CREATE VIEW {view} AS {sql}")
        admin.access.grant(view, ["query"], on=view)
        admin.access.set_quotas(view, concurrent_queries=1)
        return admin.access.create_token(f"reader_of_{view}", roles=[view]).secret
