"""The web page in a real browser. Elements are found by role and name, as screen readers do."""

import csv
import io
import json
import re
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from hatchling.builders.wheel import WheelBuilder
from http_client import ENDLESS, Http
from jvm import free_port
from listening_server import listening
from playwright.sync_api import expect
from waiting import eventually
from web_page import MARKUP, assert_text, chromium, drawn, load, named, opened, press, run, write

from alder_server.nodes import gateways
from alder_server.serve.standalone import StandaloneSettings
from tailer.settings import DecodeLimits, TailerSettings

TRIPS = [
    {"day": f"2026-03-0{1 + n % 2}T00:00:00", "city": "aab"[n % 3], "km": n, "fare": 2 * n}
    | {"at": {"lat": 50, "lon": n}}
    for n in range(60)
]
TOOLTIP = """async (canvas) => {
    const { Chart } = await import("/console/vendor/charts.js");
    const { tooltip } = Chart.getChart(canvas);
    tooltip.setActiveElements([{ datasetIndex: 0, index: 0 }], { x: 0, y: 0 });
    return [...tooltip.title, ...tooltip.body[0].lines];
}"""


@pytest.fixture(scope="module")
def browser():
    with chromium() as context:
        yield context


@pytest.fixture(scope="module")
def server(browser, tmp_path_factory):
    with listening(tmp_path_factory.mktemp("page"), postgres=False) as one:
        load(one, "trips", TRIPS)
        yield one


@pytest.fixture
def page(browser, server):
    with opened(browser, server.http_port) as one:
        yield one


def exported(page, form: str) -> bytes:
    named(page, "button", "Export").click()
    with page.expect_download() as download:
        named(page, "button", form).click()
    return download.value.path().read_bytes()


@pytest.mark.smoke
def test_one_click_gives_a_chart_that_suits_the_columns(page) -> None:
    first, second = 1772323200000, 1772409600000
    cities = [[one["km"] for one in TRIPS if one["city"] == city] for city in "ab"]
    for question, chart, points in [
        ("Rows over time", "Time series", [[{"x": first, "y": 30}, {"x": second, "y": 30}]]),
        ("Rows by city", "Bars", [[40, 20]]),
        ("fare against km", "Scatter", [[{"x": n, "y": 2 * n} for n in one] for one in cities]),
        ("Rows on a map", "Map", [[{"x": n, "y": 50} for n in one] for one in cities]),
    ]:
        named(page, "tab", "Start").click()
        page.get_by_role("button", name=question).click()
        assert drawn(page, chart) == points
    run(page, "SELECT day, city, count(*) AS n FROM trips GROUP BY ALL")
    lines = drawn(page, "Time series of a, b")
    assert [[point["y"] for point in line] for line in lines] == [[20, 20], [10, 10]]
    named(page, "combobox", "Kind").select_option("Bars")
    assert sorted(drawn(page, "Bars")[0]) == [20, 40]
    assert exported(page, "Chart as PNG").startswith(b"\x89PNG")


def test_100000_rows_are_scrolled_and_exported(page) -> None:
    run(page, "SELECT 9007199254740993 + range AS n FROM range(100000)")
    expect(named(page, "gridcell", "9007199254740993")).to_be_in_viewport()
    named(page, "grid", "Rows").hover()
    page.mouse.wheel(0, 28 * 50_000)
    expect(named(page, "gridcell", "9007199254790993")).to_be_in_viewport()
    named(page, "grid", "Rows").press("Control+End")
    expect(named(page, "gridcell", "9007199254840992")).to_be_in_viewport(ratio=0.9)
    assert page.get_by_role("row").count() < 100
    run(page, "FROM range(200001)")
    expect(page.get_by_role("alert")).to_contain_text("first 200,000 rows")
    assert exported(page, "Raw CSV").split()[1:] == [b"%d" % n for n in range(200_001)]


def test_nulls_zones_and_small_numbers_in_table_and_chart(page) -> None:
    run(page, "FROM (VALUES (TIMESTAMPTZ '2026-03-01 01:00:00+02', 0.0004), (NULL, 1)) v(t, n)")
    cells = ["2026-02-28T23:00:00Z", "0.0004", "NULL", "1.0000"]
    expect(page.get_by_role("gridcell")).to_have_text(cells)
    named(page, "tab", "Chart").click()
    chart = page.get_by_role("img", name="Time series")
    assert chart.evaluate(TOOLTIP) == ["2026-02-28 23:00:00", "n: 0.0004"]
    expect(page.get_by_text("1 point without a time")).to_be_visible()


def test_exports_have_the_rows_shown_and_no_formulas_for_spreadsheets(page, server) -> None:
    def rows(form: str) -> list:
        return list(csv.reader(io.StringIO(exported(page, form).decode("utf-8-sig"))))

    formulas, plain = ["=1+1", '@A("b",1)', "-1+1", "\t+1"], 'é",=1\n=2;=3'
    documents = [{"=s": text, "n": -1.5} for text in [*formulas, plain]]
    load(server, "sheet", documents)
    run(page, "FROM sheet ORDER BY _offset")
    expect(named(page, "gridcell", "=1+1")).to_be_visible()
    with server.connect() as client:
        client.execute("FROM sheet", min_positions=client.append("sheet", [{"n": 0.5}])).fetchall()
    assert json.loads(exported(page, "JSON"))["rows"] == documents
    assert [text for text, _ in rows("Raw CSV")] == ["=s", *formulas, plain]
    guarded = [["'" + text.replace("\t", "\t'"), "-1.5"] for text in formulas]
    assert rows("CSV") == [["'=s", "n"], *guarded, ["é\",=1\n'=2;'=3", "-1.5"]]


def test_a_live_result_keeps_its_order_without_running_queries(page, server) -> None:
    load(server, "votes", [{"who": who} for who in "aaabb"])
    http, cells, sent = Http(server.http_port), page.get_by_role("gridcell"), []

    def subscriptions() -> list[str]:
        queries = http("GET", "/v1/queries")["queries"]
        return [one["query_id"] for one in queries if "BY who" in one["sql"]]

    run(page, "SELECT who FROM votes GROUP BY who ORDER BY count(*) DESC;")
    expect(cells).to_have_text(["a", "b"])
    page.on("request", lambda one: "BY who" in (one.post_data or "") and sent.append(one.url))
    named(page, "combobox", "Refresh").select_option("1")
    expect(page.get_by_text("2 rows · live")).to_be_visible()
    with server.connect() as client:
        client.append("votes", [{"who": MARKUP}] * 4)
        expect(cells).to_have_text([MARKUP, "a", "b"])
        client.append("votes", [{"who": "b"}] * 3)  # Changes only the order.
        expect(cells).to_have_text(["b", MARKUP, "a"])
        assert [url.rpartition("/")[2] for url in sent] == ["subscribe"] * 3

        named(page, "link", "Collections").click()
        eventually(lambda: not subscriptions(), "the end of a hidden result's subscription")
        client.execute("DELETE FROM votes WHERE length(who) > 1")
        named(page, "link", "Query").click()
        expect(cells).to_have_text(["b", "a"])
        http("DELETE", f"/v1/queries/{subscriptions()[0]}")
        expect(named(page, "combobox", "Refresh")).to_have_value("0")
        client.execute("INSERT INTO votes VALUES ('later')")
        assert exported(page, "Raw CSV") == b"who\nb\na\n"

        run(page, "SET policy = 'COVERAGE >= 0.5'; SELECT count(*) FROM votes")
        expect(cells).to_have_text(["9"])
        named(page, "combobox", "Refresh").select_option("1")
        client.append("votes", [{}])
        expect(cells).to_have_text(["10"])
        client.execute("DROP TABLE votes")


@pytest.mark.parametrize(
    ("sql", "cell"),
    [("CREATE VIEW once AS FROM trips", "once"), ("INSERT INTO trips FROM trips LIMIT 0", "0")],
)
def test_a_statement_that_changes_something_is_never_repeated(page, sql, cell) -> None:
    # Make refreshes immediate, so that one would be sent before the result is checked.
    page.evaluate("""() => {
        const later = setTimeout;
        window.setTimeout = (work, ms) => (ms === 30000 ? work() : later(work, ms));
    }""")
    sent = []
    page.on("request", lambda request: sent.append(request.post_data or ""))
    write(page, f"/* a /* b */ c */ SET timeout_s = 99 -- it's\n; {sql}")
    named(page, "combobox", "Refresh").select_option("30")
    named(page, "button", "Run").click()
    expect(named(page, "gridcell", cell)).to_be_visible()
    expect(named(page, "button", "Export")).to_be_disabled()
    assert sum(sql in one for one in sent) == 1


def test_a_slow_suggested_query_does_not_replace_a_later_query(page) -> None:
    page.evaluate("""async () => {
        const { ask } = await import("/console/query/workbench.js");
        const { promise, resolve } = Promise.withResolvers();
        const asked = ask(() => promise, "Table");
        window.finish = () => (resolve("SELECT 1"), asked);
    }""")
    run(page, "SELECT 2")
    page.evaluate("finish()")
    expect(named(page, "textbox", "SQL")).to_have_text("SELECT 2")
    expect(page.get_by_role("gridcell")).to_have_text(["2"])


def test_the_keyboard_alone_completes_runs_and_explains(page) -> None:
    editor = named(page, "textbox", "SQL")
    expect(editor).to_be_focused()
    for typed, offered in [("FROM tr", "trips"), (" SELECT medi", "median"), ("(at.la", "at.lat")]:
        page.keyboard.insert_text(typed)
        expect(page.get_by_role("listbox").get_by_role("option").first).to_contain_text(offered)
        press(page, "Tab")
    press(page, ")", "Control+Enter")
    expect(editor).to_have_text('FROM trips SELECT median("at".lat)')
    expect(page.get_by_role("gridcell")).to_have_text(["50.0"])
    press(page, "Tab", "Tab", "Tab", "Enter")
    lines = page.locator(".tree details details details li")
    expect(lines).to_have_count(2)
    operator, shard = lines.all()
    expect(operator).to_contain_text("operator handover")
    expect(shard).to_contain_text("60 rows in the cut")
    press(page, "Tab", "Tab", "Tab", "Tab", "Enter")
    expect(shard).to_be_hidden()
    press(page, "Shift+Tab", "Shift+Tab", "ArrowLeft", "ArrowLeft", "Tab", "Tab", "Enter")
    expect(page.get_by_role("dialog").locator("pre")).to_have_text("50.0")
    press(page, "Escape")
    expect(named(page, "grid", "Rows")).to_be_focused()


def test_a_view_gets_suggested_queries_for_its_zoned_timestamps(page, server) -> None:
    Http(server.http_port).rows("CREATE VIEW zoned AS SELECT day::TIMESTAMPTZ AS t FROM trips")
    only_the_view = {"collections": [], "views": ["zoned"], "saved_queries": []}
    page.route("**/v1/catalog", lambda route: route.fulfill(json=only_the_view))
    page.reload()
    page.get_by_role("button", name="Rows over time").click()
    assert [point["y"] for point in drawn(page, "Time series")[0]] == [30, 30]


@pytest.mark.smoke
def test_markup_stays_text_everywhere(page, server) -> None:
    tag = MARKUP[:30]
    load(server, "odd", [{MARKUP: MARKUP, "__proto__": 7}, MARKUP])
    page.reload()
    assert_text(page, "#names", tag)
    page.get_by_role("button", name="Rows by <img").click()
    assert drawn(page, "Bars") == [[1]]
    named(page, "button", "Explain").click()
    assert_text(page, ".tree", tag)
    run(page, "FROM odd")
    expect(page.get_by_role("gridcell")).to_have_text([MARKUP, "7"])
    assert_text(page, "[role=columnheader]")
    named(page, "gridcell", MARKUP).dblclick()
    assert_text(page, "dialog pre")
    page.keyboard.press("Escape")
    run(page, f'SELECT "{tag}" FROM odd')
    assert_text(page, "#failure", tag)
    run(page, f"""SELECT "{tag}" > '2018-02-05' FROM (SELECT 1 AS "{tag}")""")
    assert_text(page, "#failure", f"epoch_ms({tag})")
    named(page, "link", "Quarantine").click()
    assert_text(page, "td")


def test_quarantined_records_are_dropped_after_a_question(page, server) -> None:
    with server.connect() as client:
        client.create_collection("keyless", key_path="id")
        client.append(
            "keyless",
            [{"n": number} for number in range(103)],
        )
        eventually(lambda: len([*client.quarantine("keyless")]) == 103, "the quarantine")
        named(page, "link", "Quarantine").click()
        page.get_by_role("link", name="keyless").click()
        for button, left, message in (
            ("Drop log/0/1", 103, "1 record"),
            ("Drop all of keyless", 102, "102 records"),
        ):
            named(page, "button", button).click()
            assert len([*client.quarantine("keyless")]) == left
            named(page.get_by_role("dialog"), "button", "Drop").click()
            expect(page.get_by_role("status")).to_contain_text(f"Dropped {message}.")
        assert not [*client.quarantine("keyless")]
        client.drop_collection("keyless")


def test_queries_are_stopped_and_cancelled(page, server) -> None:
    http = Http(server.http_port)
    run(page, f"SET timeout_s = 3600; {ENDLESS}")
    named(page, "button", "Stop").click()
    eventually(lambda: not http("GET", "/v1/queries")["queries"], "its end")
    with closing(http.connection()) as other:
        other.request("POST", "/v1/query", json.dumps({"sql": ENDLESS, "query_id": "q1"}))
        named(page, "link", "Running").click()
        named(page, "button", "Cancel query q1").click()
        assert json.load(other.getresponse())["error"]["reason"] == "CANCELLED"
    expect(page.get_by_text("No query is running.")).to_be_visible()


def test_collections_and_cluster_pages_also_in_dark_mode_on_a_phone(page, server) -> None:
    def row(table: str, text: str):
        found = named(page, "table", table).get_by_role("row").filter(has_text=text).first
        found.wait_for()
        assert page.locator("main").evaluate("one => one.scrollWidth") == 360
        return found

    load(server, "halves", [{"n": 1}])
    with server.connect() as connection:
        connection.cluster.submit(connection.cluster.plan_split("halves", 0))
    page.set_viewport_size({"width": 360, "height": 700})
    named(page, "combobox", "Colours").select_option("Dark")
    expect(page.locator("body")).to_have_css("background-color", "rgb(16, 21, 20)")
    named(page, "link", "Collections").click()
    cells = ["trips", "up to date", re.compile("ago"), "60", re.compile(r"\d .?B"), "0"]
    expect(row("Collections", "trips").get_by_role("cell")).to_have_text(cells)
    named(page, "link", "trips").click()
    expect(row("Columns", "at.lat")).to_contain_text("bigint")
    named(page, "link", "Cluster").click()
    expect(row("Nodes", "leaf")).to_contain_text("live")
    expect(row("Jobs", "split")).to_contain_text("done")
    expect(row("Shards", "halves/2")).to_contain_text("1 of 1 serving")


def test_login_refresh_a_lost_server_and_redrive(browser, tmp_path, monkeypatch) -> None:
    port, bind = free_port(), gateways.listening
    monkeypatch.setattr(gateways, "listening", lambda address, *_: bind(address, "off", port))
    flat = StandaloneSettings(tailer=TailerSettings(decode=DecodeLimits(depth_max=2)))
    with ExitStack() as stack:
        with listening(tmp_path, auth=True, settings=flat) as server, server.connect() as client:
            load(server, "live", [{"n": 1}, "bad", *[{"a": {"b": {"c": {"d": 1}}}}] * 101])
            token = client.access.create_token("ana", roles=["admin"])
            page = stack.enter_context(opened(browser, port))
            page.get_by_label("Token").fill("wrong")
            page.keyboard.press("Enter")
            expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("token")
            page.get_by_label("Token").fill(token.secret)
            page.keyboard.press("Enter")
            run(page, "SELECT count(*) FROM live")
            count = page.get_by_role("gridcell")
            expect(count).to_have_text("1")
            named(page, "combobox", "Refresh").select_option("1")
            client.append("live", [{"n": 2}])
            expect(count).to_have_text("2")
            write(page, "a draft")
        lost = page.get_by_text("The server is not responding")
        expect(lost).to_be_visible()
        expect(count).to_have_text("2")

        with listening(tmp_path, auth=True) as server, server.connect() as client:
            client.append("live", [{"n": 3}])
            expect(count).to_have_text("3")
            expect(lost).to_be_hidden()
            expect(named(page, "textbox", "SQL")).to_have_text("a draft")
            named(page, "link", "Quarantine").click()
            named(page, "link", "Next page").click()
            named(page, "button", "Redrive log/0/102").click()
            expect(page.get_by_role("status")).to_contain_text("1 record applied")
            named(page, "button", "Redrive all of live").click()
            expect(page.get_by_role("status")).to_contain_text("100 records applied, 1 still")
            assert client.execute("SELECT count(*) FROM live").fetchall() == [(104,)]
            client.access.revoke_token(token.token_id)
            expect(named(page, "button", "Sign in")).to_be_visible()
            page.get_by_label("Token").fill(client.access.create_token("bo").secret)
            with page.expect_event("load"):
                page.keyboard.press("Enter")
            named(page, "link", "Query").click()
            expect(named(page, "textbox", "SQL")).to_contain_text("Write SQL")


def test_the_wheel_has_every_file_of_the_page() -> None:
    root = Path(__file__).parents[4]
    shipped = {Path(one.path) for one in WheelBuilder(str(root)).recurse_included_files()}
    http = root / "alder_server/gateways/http"
    assert {http / "openapi.json", *(http / "console").rglob("*.*")} <= shipped
