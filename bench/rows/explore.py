"""The console's Explore view in Chromium, from a click until everything is painted."""

import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final, NamedTuple

from playwright.sync_api import Page, sync_playwright

from bench import figures
from bench.harness import tables
from bench.harness.alder import Alder
from bench.harness.memory import Peak
from bench.report import Row, at_most
from bench.world import World

_FIELDS: Final = ("level", "service", "host")
_LIMIT_MS: Final = 1000
_WATCH: Final = """() => {
    const view = document.getElementById("explore");
    let begun;
    for (const type of ["pointerup", "keydown", "hashchange"]) {
        addEventListener(type, (event) => (begun = event.timeStamp), { capture: true, once: true });
    }
    window.taken = new Promise((resolve) => {
        const painted = () => setTimeout(() => resolve(performance.now() - begun));
        const check = () => begun && view.ariaBusy === "false" && requestAnimationFrame(painted);
        new MutationObserver(check).observe(view, { attributeFilter: ["aria-busy"] });
    });
}"""


class _Step(NamedTuple):
    """What a user does, and the condition that selects the same events in DuckDB."""

    act: Callable[[Page], object]
    condition: str


class _Shown(NamedTuple):
    taken_ms: float
    counts: list[int]
    """The number of events, and then those of the top values."""


def _open(page: Page) -> None:
    fragment = "explore?table=logs" + "".join(f"&open={name}" for name in _FIELDS)
    page.evaluate("fragment => location.hash = fragment", fragment)


def _click(name: str, page: Page) -> None:
    page.locator(f"button[aria-label='{name}']").click()


def _zoom(page: Page) -> None:
    bars = page.locator("#bars > span")
    bars.nth(12).drag_to(bars.nth(59), force=True)


def _search(text: str, page: Page) -> None:
    page.fill("#search", text)
    page.keyboard.press("Enter")


_ZOOMED: Final = "logged >= '2025-06-03' AND logged < '2025-06-07'"
_TIMEOUT: Final = "message ILIKE '%timeout%'"
_STEPS: Final = {
    "open": _Step(_open, "true"),
    "exclude a value": _Step(partial(_click, "Exclude level:=info"), "level <> 'info'"),
    "drag over 4 days": _Step(_zoom, f"level <> 'info' AND {_ZOOMED}"),
    "filter for a value": _Step(
        partial(_click, "Filter for level:=warn"), f"level = 'warn' AND {_ZOOMED}"
    ),
    "open again": _Step(_open, "true"),
    "search a range": _Step(partial(_search, "duration_ms:>1000"), "duration_ms > 1000"),
    "search a rare word": _Step(partial(_search, "deadlock"), "message ILIKE '%deadlock%'"),
    "search a word in 1 %": _Step(partial(_search, "timeout"), _TIMEOUT),
    "filter its events": _Step(
        partial(_click, "Exclude service:=gateway"), f"{_TIMEOUT} AND service <> 'gateway'"
    ),
}


def measure(world: World, row: Row, alder: Alder, port: int, duck: tables.Run) -> None:
    """Takes the same steps after each restart of a server whose console is on ``port``."""
    expected = {name: _in_duckdb(duck, step.condition) for name, step in _STEPS.items()}
    runs = [_after_restart(alder, port) for _ in range(world.options.cold_runs)]
    for name, theirs in expected.items():
        ours = figures.median([shown[name].taken_ms for shown, _ in runs])
        verdict = at_most("<= 1 s", ours, _LIMIT_MS, 1)
        row.compare(f"Explore: {name}", "ms", ours, {"duckdb": theirs.taken_ms}, [verdict])
        for shown, _ in runs:
            if shown[name].counts != theirs.counts:
                row.differ("alder", name, shown[name].counts, theirs.counts)
    row.compare("Explore: peak memory", "GB", max(peak for _, peak in runs) / 1e9)
    row.notes.append(
        f"Explore: a histogram, 200 events and the top values of {len(_FIELDS)} fields; the median "
        f"of {len(runs)} restarts, with files in the page cache. The browser shares the "
        "server's cores. DuckDB runs only the five statements, once, and finds words by ILIKE"
    )


def _after_restart(alder: Alder, port: int) -> tuple[dict[str, _Shown], int]:
    """What each step has shown, and the server's peak memory."""
    alder.restart()
    with _console(port) as page, Peak(alder.pid) as peak:
        alder.await_idle()
        shown = {name: _take(step, page) for name, step in _STEPS.items()}
    return shown, peak.rss_bytes


def _take(step: _Step, page: Page) -> _Shown:
    page.evaluate(_WATCH)
    step.act(page)
    taken_ms = page.evaluate("taken")
    texts = [page.inner_text("#matches b"), *page.locator(".values li small").all_text_contents()]
    return _Shown(taken_ms, [int(text.split()[0].replace(",", "")) for text in texts])


@contextmanager
def _console(port: int) -> Iterator[Page]:
    program = shutil.which("chromium") or shutil.which("chromium-browser")
    if program is None:
        raise FileNotFoundError("chromium is not on the PATH; install it")
    with (
        sync_playwright() as playwright,
        playwright.chromium.launch(executable_path=program, args=["--disable-gpu"]) as browser,
    ):
        page = browser.new_page()
        page.goto(f"http://127.0.0.1:{port}/#running")
        page.wait_for_selector("#view h1")
        yield page


def _in_duckdb(run: tables.Run, condition: str) -> _Shown:
    scope = f"FROM logs WHERE {condition}"
    statements = [
        f"SELECT * {scope} ORDER BY logged DESC LIMIT 200",
        f"SELECT count(*) {scope} GROUP BY time_bucket(INTERVAL 2 HOUR, logged)",
        *(f"SELECT count(*) {scope} GROUP BY {name} ORDER BY 1 DESC LIMIT 5" for name in _FIELDS),
    ]
    taken_s, (_, buckets, *tops) = figures.timed_s(lambda: list(map(run, statements)))
    total = sum(one[0] for one in buckets)
    return _Shown(taken_s * 1e3, [total, *(one[0] for top in tops for one in top)])
