"""Links, tabs, scripts, saving and alerts in the console, in a real browser."""

import random
import re

import pytest
from listening_server import listening
from playwright.sync_api import expect
from web_page import (
    MARKUP,
    append,
    assert_text,
    chromium,
    drawn,
    link_to,
    load,
    named,
    opened,
    press,
    run,
    shared_link,
    tab_to,
    view_reader,
    visit,
    write,
)
from webhook_receiver import receiving

from aggregator.service import AggregatorSettings
from alder.sql.tokens import statements, tokens
from alder_server.serve.standalone import StandaloneSettings

SALES = [{"city": "aab"[n % 3], "kind": "xy"[n % 2], "n": n} for n in range(6)]
WRITES = [
    "DROP TABLE sales",
    "SELECT 1; INSERT INTO sales (n) VALUES (1)",
    "/* /* */ SELECT */ postgres DELETE FROM sales WHERE n = 1",
    "SET timeout_s = 9; -- SELECT\rUPDATE sales SET n = 0",
    "\u0131nsert INTO sales (n) VALUES (1)",
    "RELEASE 'x'",
]
POST = """async (body) => {
    const headers = { authorization: `Bearer ${sessionStorage.token}` };
    const options = { method: "POST", headers, body: JSON.stringify(body) };
    return (await fetch("v1/query", options)).json();
}"""

LEGEND = """async (canvas) => {
    const { Chart } = await import("/console/vendor/charts.js");
    const { legendItems, legendHitBoxes: [{ left, top }] } = Chart.getChart(canvas).legend;
    return [{ x: left + 4, y: top + 4 }, legendItems.map(({ hidden }) => hidden)];
}"""
RED_SHARE = """(canvas) => {
    const { data } = canvas.getContext("2d").getImageData(0, canvas.height / 3, canvas.width, 1);
    return data.filter((red, at) => at % 4 === 0 && red > data[at + 1] + 12).length / canvas.width;
}"""


@pytest.fixture(scope="module")
def browser():
    with chromium() as context:
        yield context


@pytest.fixture(scope="module")
def hooks():
    with receiving() as receiver:
        yield receiver


REMAINS = "JSON.stringify([localStorage, sessionStorage, location, document.body.textContent])"


@pytest.fixture(scope="module")
def server(browser, hooks, tmp_path_factory):
    settings = StandaloneSettings(aggregator=AggregatorSettings(webhook_hosts=hooks.url))
    with listening(tmp_path_factory.mktemp("editor"), auth=True, settings=settings) as one:
        load(one, "sales", SALES)
        yield one


@pytest.fixture
def page(browser, server):
    with opened(browser, server.http_port, token=server.token) as one:
        yield one


def has_cells(page, *texts: str) -> None:
    expect(page.get_by_role("gridcell")).to_have_text(list(texts))


def test_a_pinned_link_repeats_the_rows_the_clock_and_the_chart(page, browser, server) -> None:
    load(server, "pins", SALES)
    run(page, "SELECT city, kind, sum(n) AS total, now() AS t FROM pins GROUP BY ALL ORDER BY ALL")
    page.get_by_role("columnheader", name="total").click()
    cells = page.get_by_role("gridcell").all_text_contents()
    assert cells[2::4] == ["2", "4", "4", "5"]
    named(page, "tab", "Chart").click()
    for setting, value in ("Kind", "Bars"), ("Label", "kind"), ("Split by", "city"):
        named(page, "combobox", setting).select_option(value)
    assert drawn(page, "Bars of a, b by kind") == [[4, 4], [2, 5]]
    chart = page.locator("#chart canvas")
    chart.click(position=chart.evaluate(LEGEND)[0])
    assert "hide=a" in shared_link(page, pinned=False)
    append(server, "pins", SALES)
    with opened(browser, server.http_port, shared_link(page), server.token) as other:
        assert drawn(other, "Bars of a, b by kind") == [[4, 4], [2, 5]]
        assert other.locator("#chart canvas").evaluate(LEGEND)[1] == [True, False]
        named(other, "tab", "Table").click()
        has_cells(other, *cells)
        tab_to(other, "button", "Show current data", "Enter")
        expect(named(other, "gridcell", "10")).to_be_visible()
    page.reload()
    assert drawn(page, "Bars of a, b by kind") == [[8, 8], [4, 10]]
    tab_to(page, "button", "Share", "Enter", "Enter")
    expect(page.get_by_role("dialog")).to_contain_text("Copied")
    link = named(page, "textbox", "Link").input_value()
    press(page, "Escape")
    tab_to(page, "button", "New tab", "Enter", "Control+v")
    expect(named(page, "textbox", "SQL")).to_have_text(link)


def test_a_link_never_writes(page) -> None:
    sent = []
    page.on("request", lambda one: one.post_data and sent.append(one.post_data_json))
    for sql in WRITES:
        visit(page, "query", sql=sql, refresh=1, show="alert", replay="1 hour")
        expect(page.get_by_role("alert")).to_contain_text("Nothing was run")
        expect(named(page, "textbox", "SQL")).to_contain_text(sql[-9:])
    for start in "EXPLAIN ANALYZE", "WITH t AS (SELECT 1)", "DESCRIBE", "TEST ALERT AS":
        visit(page, "query", sql=f"{start} INSERT INTO sales (n) VALUES (1)")
        expect(page.locator("#summary")).to_contain_text("Failed")
    assert all(one["read_only"] for one in sent)
    # The server refuses them too, should the page ever misjudge one.
    for sql in WRITES[:1] + WRITES[2:]:
        assert (
            "read_only" in page.evaluate(POST, {"sql": sql, "read_only": True})["error"]["message"]
        )
    visit(page, "query", sql="SELECT count(*), sum(n) FROM sales")
    has_cells(page, "6", "15")


def test_the_page_splits_scripts_as_the_server_does(page) -> None:
    chance = random.Random(1)
    pieces = [*"';;\"$e\\\n\r 1.é", "--", "/*", "*/", "$$", "$a$", "E'", "x", "😀"]
    # Each script ends with a letter, because the two may differ after a final backslash.
    scripts = ["".join(chance.choices(pieces, k=chance.randrange(14))) + "x" for _ in range(5000)]
    split = """async (scripts) => {
        const { statementsOf } = await import("/console/shared/sql.js");
        return scripts.map((one) => statementsOf(one).map(({ text }) => text));
    }"""
    for script, found in zip(scripts, page.evaluate(split, scripts), strict=True):
        parts = [(one, list(tokens(one))) for one in statements(script)]
        assert found == [one[own[0].begin : own[-1].end] for one, own in parts], script


def test_statements_run_in_order_until_one_fails(page, server) -> None:
    load(server, "notes", [{"s": "first"}])
    insert = "INSERT INTO notes VALUES ('a;b')"
    zoned = "SET TimeZone = 'Asia/Tokyo'; SELECT hour(to_timestamp(0))"
    run(page, f"{insert}; {zoned}; FROM notes ORDER BY s; SELEC; {insert}")
    expect(page.locator("#summary")).to_contain_text("Stopped at statement 4 of 5")
    has_cells(page, "a;b", "first")
    tab_to(page, "button", "2 · SELECT", "Enter")
    has_cells(page, "9")
    assert "INSERT" not in page.url
    page.reload()
    run(page, "SELECT count(*) FROM notes")
    has_cells(page, "2")


def test_tabs_and_history_by_keyboard(page, server) -> None:
    editor, first = named(page, "textbox", "SQL"), f"-- <i>one</i>\nSELECT $${MARKUP}$$"
    run(page, first)
    has_cells(page, MARKUP)
    tab_to(page, "button", "New tab", "Enter")
    has_cells(page)
    run(page, "SELECT 2")
    has_cells(page, "2")
    write(page, "a draft")
    page.reload()
    has_cells(page, "2")
    visit(page, "query", sql="SELECT 3", sort=MARKUP, kind=MARKUP, show=MARKUP, result=MARKUP)
    has_cells(page, "3")
    tab_to(page, "button", "a draft", "Enter")
    has_cells(page, "2")
    assert_text(page, "#drafts", "<i>one</i>")
    tab_to(page, "button", "Close tab 1", "Enter")
    expect(page.locator("#drafts span")).to_have_count(2)
    tab_to(page, "button", "History", "Enter", *"onerror")
    assert_text(page, ".history")
    press(page, "Tab", "Enter", "Control+Enter")
    has_cells(page, MARKUP)
    with page.expect_event("load"):
        tab_to(page, "button", "Sign out", "Enter")
    assert "SELECT" not in page.evaluate("JSON.stringify([localStorage, sessionStorage, location])")
    page.get_by_label("Token").fill(server.token)
    press(page, "Enter")
    expect(editor).to_contain_text("Write SQL")


def test_sign_out_clears_every_tab_and_the_browsers_history(browser, server, page) -> None:
    addresses = []
    page.on("framenavigated", lambda frame: addresses.append(frame.url))
    for number in "4111", "4222":
        named(page, "link", "Query").click()
        run(page, f"SELECT 'card-{number}' AS card")
        has_cells(page, f"card-{number}")
        named(page, "link", "Collections").click()
    page.evaluate("history.go(-3)")
    has_cells(page, "card-4111")
    page.evaluate("history.go(3)")
    expect(page).to_have_url(re.compile("#collections"))
    assert addresses
    assert "card" not in str(addresses)
    shared = link_to("query", sql="SELECT 'card-4333' AS card")
    with opened(browser, server.http_port, shared, server.token) as other:
        has_cells(other, "card-4333")
        assert "card" not in other.url
        with other.expect_event("load"), page.expect_event("load"):
            named(page, "button", "Sign out").click()
        expect(other.get_by_label("Token")).to_be_visible()
        assert "card-4" not in other.evaluate(REMAINS)
        assert other.evaluate("sessionStorage.token") is None
    page.get_by_label("Token").fill(server.token)
    press(page, "Enter")
    for steps in 1, 2:
        expect(page.locator("nav [aria-current]")).to_be_visible()
        page.evaluate(f"history.go(-{steps})")
        expect(named(page, "textbox", "SQL")).to_contain_text("Write SQL")
        assert "card-4" not in page.evaluate(REMAINS)


def test_saving_a_view_and_a_query_by_keyboard(page) -> None:
    write(page, "SELECT 0 AS total")
    tab_to(page, "button", "Save", "Enter", *"totals", "Enter")
    expect(page.locator("#names")).to_contain_text("totals")
    write(page, "SELECT sum(n) AS total FROM sales; -- all")
    tab_to(page, "button", "Save", "Enter", *"totals", "Enter")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("exists")
    press(page, "Tab", "Tab", "Space", "Tab", "Enter")
    expect(page.get_by_role("dialog")).to_be_hidden()
    write(page, "SELECT total + $more, '$text' FROM totals")
    tab_to(page, "button", "Save", "Enter", *"plus", "Enter")
    expect(page.locator("#names")).to_contain_text("plus")
    run(page, "EXECUTE plus(1)")
    has_cells(page, "16", "$text")


@pytest.mark.parametrize(
    ("kind", "values"),
    [
        ("BIGINT", ["9", str(2**53), str(2**53 + 1)]),
        ("DECIMAL(9,2)", ["-0.50", "2.00", "10.10"]),
        ("DOUBLE", ["-1.5", "2.0", "10.25"]),
        ("VARCHAR", ["10", "9", "a"]),
    ],
)
def test_sorting_by_keyboard(page, kind, values) -> None:
    low, middle, high = values
    run(page, f"SELECT unnest(['{high}', NULL, '{low}', '{middle}'])::{kind} AS v")
    tab_to(page, "grid", "Rows", "s")
    has_cells(page, low, middle, high, "NULL")
    press(page, "s")
    has_cells(page, high, middle, low, "NULL")
    press(page, "s")
    has_cells(page, high, "NULL", low, middle)


def test_the_row_view_and_the_filter_over_names(page, server) -> None:
    load(server, "a_wide", [{f"f{n}": n for n in range(745)}])
    load(server, "nested", [{MARKUP: MARKUP, "o": {"needle": 1}}])
    page.reload()
    expect(named(page, "button", "f0 bigint")).to_be_visible()
    expect(named(page, "button", "nested")).to_be_in_viewport()
    write(page, "FROM nested SELECT *, ")
    tab_to(page, "searchbox", "Filter collections and fields", *"NEED")
    expect(page.locator("#names button span")).to_have_text(["nested", "o.needle"])
    press(page, "Tab", "Tab", "Enter", "Control+Enter")
    tab_to(page, "grid", "Rows", "Space")
    assert_text(page, "dialog dt")
    assert page.locator("dialog dd").all_text_contents() == [MARKUP, '{\n  "needle": 1\n}', "1"]


@pytest.mark.parametrize(
    ("unit", "steps", "values"),
    [
        ("minutes", [0, 1, 2, 4, 9, 10], [1, 1, 1, None, 1, None, 1, 1]),
        ("months", [0, 1, 2, 3, 5], [1, 1, 1, 1, None, 1]),
        ("milliseconds", [0, 3, 40, 95, 120, 9000], [1, 1, 1, 1, 1, None, 1]),
    ],
)
def test_a_line_does_not_cross_an_outage(page, unit, steps, values) -> None:
    sql = f"SELECT TIMESTAMP '2026-01-01' + to_{unit}(unnest({steps})) AS t, 1 AS n"
    visit(page, "query", sql=sql, show="chart")
    assert [point["y"] for point in drawn(page, "Time series")[0]] == values


def test_a_single_count_is_a_number_and_not_a_bar(page) -> None:
    visit(page, "query", sql="SELECT count(*) AS n FROM range(12345)", show="chart")
    expect(page.get_by_role("definition")).to_have_text(["12,345"])
    expect(page.locator("#chart canvas")).to_be_hidden()


def test_a_replay_is_drawn_on_the_chart(page) -> None:
    # It fires in every other period of ten minutes.
    sql = "SELECT count(*) >= 0 AS yes FROM sales HAVING minute(now()) // 10 % 2 = 0"
    visit(page, "query", sql=sql, show="alert", replay="1 hour")
    [points] = drawn(page, "Replay over 1 hour")
    assert points[-1]["x"] - points[0]["x"] == 3_600_000
    assert len(points) >= 7
    assert [one["y"] for one in points] == [1 - one["x"] // 600_000 % 2 for one in points]
    assert 0.3 < page.locator("#replay-chart").evaluate(RED_SHARE) < 0.6
    sql = "SELECT now() - to_hours(range) AS t, 0 AS n FROM range(3)"
    visit(page, "query", sql=sql, show="alert", key="()", replay="1 hour")
    expect(page.get_by_role("img", name="fired 1 time")).to_be_visible()
    named(page, "tab", "Chart").click()
    assert 0.3 < page.get_by_role("img", name="Time series").evaluate(RED_SHARE) < 0.6


def test_an_alert_from_creation_to_drop_by_keyboard(page, server, hooks) -> None:
    load(server, "faults", [{"id": 1, "what": MARKUP}], key_path="id")
    visit(page, "explore", table="faults", q="onerror")
    tab_to(page, "button", "Alert on this", "Enter")
    expect(named(page, "textbox", "SQL")).to_contain_text("search('onerror')")
    tab_to(page, "button", "Replay", "Enter")
    expect(named(page, "table", "Replayed changes")).to_contain_text('{"events":1}')
    write(page, f"FROM faults WHERE what = $${MARKUP}$$")
    tab_to(page, "textbox", "Key", *"id")
    tab_to(page, "button", "Replay", "Enter")
    assert_text(page, "#replay-report td", MARKUP[:30])
    tab_to(page, "button", "Create alert", "Enter", *"Stuck", "Tab")
    with receiving() as unlisted:
        press(page, *unlisted.url, "Enter")
        expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("webhook_hosts")
    press(page, "Control+a", *hooks.url, "Enter")
    expect(named(page, "textbox", "Secret")).to_have_value(re.compile("^whsec_"))
    tab_to(page, "link", "Show the alert", "Enter")
    changes = named(page, "table", "History").locator("td:nth-child(2)")
    expect(changes).to_have_text(["fired"])
    expect(page.locator("#view")).to_contain_text("key id")
    assert_text(page, "#view pre")
    tab_to(page, "link", "Alerts", "Enter")
    expect(named(page, "table", "Alerts").locator(".badge")).to_have_text(["firing"])
    append(server, "faults", [{"id": 1, "what": "fixed"}])
    tab_to(page, "link", "Stuck", "Enter")
    expect(changes).to_have_text(["resolved", "fired"])
    tab_to(page, "button", "Drop alert", "Enter", "Tab", "Enter")
    expect(page.get_by_text("No alerts yet.")).to_be_visible()


def test_a_reader_of_one_view(page, browser, server, hooks) -> None:
    sql = "SELECT n FROM sales WHERE city = 'b' OR now() < DATE '2000-01-01'"
    token = view_reader(server, "own", sql)
    run(page, f"CREATE ALERT own WEBHOOK '{hooks.url}' AS FROM sales; FROM own ORDER BY n")
    has_cells(page, "2", "5")
    with opened(browser, server.http_port, shared_link(page), token) as reader:
        expect(reader.get_by_role("alert")).to_contain_text("as_of")
        named(reader, "button", "Show current data").click()
        has_cells(reader, "2", "5")
        reader.locator(".questions").wait_for(state="attached")
        # Another time would reveal the hidden rows.
        for more in {}, {"as_of": ""}, {"as_of": "other=log/0:1"}:
            refusal = reader.evaluate(POST, {"sql": "FROM own", "now_us": 1, **more})
            assert "as_of" in refusal["error"]["message"]
        expect(reader.locator("#names button span")).to_have_text(["own", "n"])
        tab_to(reader, "button", "History", "Enter")
        expect(reader.locator(".history")).to_have_text("No statements.")
        press(reader, "Escape")
        tab_to(reader, "button", "Save", "Enter", *"mine", "Enter")
        expect(reader.get_by_role("dialog").get_by_role("alert")).to_contain_text("define")
        press(reader, "Escape")
        named(reader, "tab", "Alert").click()
        named(reader, "button", "Replay").click()
        expect(reader.locator("#replay-report .bad")).to_contain_text("privilege")
        named(reader, "link", "Alerts").click()
        named(reader, "link", "own").click()
        expect(reader.locator("#view")).to_contain_text("state and history are hidden")
    run(page, "DROP ALERT own")
    has_cells(page, "own")
