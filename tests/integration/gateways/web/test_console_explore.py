"""The console's Explore view in a real browser, compared with the events that were loaded."""

import re
from collections import Counter
from datetime import UTC, datetime, timedelta

import pyarrow as pa
import pytest
from http_client import ENDLESS
from listening_server import listening
from playwright.sync_api import expect
from waiting import eventually
from web_page import (
    MARKUP,
    append,
    assert_text,
    chromium,
    link_to,
    load,
    named,
    opened,
    press,
    shared_link,
    tab_to,
    view_reader,
    visit,
)

from alder import CollectionSettings

# Ten hours with an event each minute, except for an outage in the sixth.
LOGS = [
    {
        "time": f"2026-03-01T{n // 60:02}:{n % 60:02}:00Z",
        "level": "info" if n % 10 else "error",
        "service": ["pay", "cart", "cart"][n % 3],
        "message": f"{'served' if n % 4 else 'timeout'} r{n}",
        "tags": ["a", "b", "a"][: n % 4],
        "items": [{"sku": "mug"}],
        "secret": "hidden",
        **({} if n % 5 else {"user": {"country": "de" if n % 3 else "fr"}}),
    }
    for n in range(600)
    if n // 60 != 5
]


@pytest.fixture(scope="module")
def browser():
    with chromium() as context:
        yield context


@pytest.fixture(scope="module")
def server(browser, tmp_path_factory):
    with listening(tmp_path_factory.mktemp("explore"), auth=True, postgres=False) as one:
        load(one, "logs", LOGS, time_path="time")
        yield one


@pytest.fixture
def page(browser, server):
    with opened(browser, server.http_port, link_to("explore", table="logs"), server.token) as one:
        finds(one, len(LOGS))
        yield one


def finds(page, events: int) -> None:
    expect(page.locator("#matches")).to_have_text(re.compile(rf"^{events:,} events?(in|live|pau)"))


def shows(page, events: list) -> None:
    finds(page, len(events))
    newest = [one["message"] for one in events[::-1][:200]]
    expect(page.locator(".event td:last-child")).to_have_text(newest)
    has_values(page, "service", Counter(one["service"] for one in events))


def has_values(page, field: str, counts: dict) -> None:
    listed = named(page, "group", field).get_by_role("listitem")
    expect(listed).to_have_count(len(counts))
    values, numbers = (listed.locator(one).all_text_contents() for one in (".value", "small"))
    assert dict(zip(values, map(int, numbers), strict=True)) == counts


def search(page, text: str) -> None:
    named(page, "textbox", "Search").fill(text)
    press(page, "Enter")


def test_search_filters_and_the_back_button(page) -> None:
    shows(page, LOGS)
    search(page, "timeout")
    timeouts = [one for one in LOGS if "timeout" in one["message"]]
    shows(page, timeouts)
    named(page, "button", "Exclude level:=info").click()
    errors = [one for one in timeouts if one["level"] == "error"]
    shows(page, errors)
    named(page, "button", "Invert -level:=info").click()
    shows(page, [one for one in timeouts if one not in errors])
    page.go_back()
    shows(page, errors)
    page.reload()
    shows(page, errors)
    named(page, "button", "Remove -level:=info").click()
    shows(page, timeouts)
    search(page, "levle:error")
    expect(page.get_by_role("alert")).to_contain_text("levle")
    expect(page.locator(".event")).to_have_count(0)
    search(page, "")
    named(page, "button", "Show older events").click()
    expect(page.locator(".event")).to_have_count(400)


def test_the_histogram_shows_an_outage_and_zooms_by_dragging(page) -> None:
    heights = page.locator("#bars span span").evaluate_all("all => all.map(a => a.offsetHeight)")
    assert [bool(one) for one in heights] == [True] * 60 + [False] * 12 + [True] * 48
    bars = page.locator("#bars > span")
    bars.nth(23).drag_to(bars.nth(12), force=True)
    shows(page, LOGS[60:120])
    named(page, "button", "Zoom out").click()
    shows(page, LOGS[30:150])
    named(page, "button", "2026-03-01 00:30:00 to 02:30:00 UTC").click()
    for wrong in "soon", "2026-02-30":
        named(page, "textbox", "From").fill(wrong)
        press(page, "Enter")
        expect(page.get_by_role("dialog")).to_contain_text(f"{wrong} is not a time")
    named(page, "textbox", "From").fill("2026-03-01 03:00+01:00")
    press(page, "Enter")
    shows(page, LOGS[120:150])
    named(page, "combobox", "Time range").select_option("Last hour")
    expect(page.get_by_text("The newest event is from 2026-03-01 09:59:00")).to_be_visible()
    named(page, "combobox", "Time field").select_option("_log_time")
    shows(page, LOGS)


def test_the_search_box_shows_underscores(page) -> None:
    count_dark = """async (png) => {
        const image = await createImageBitmap(new Blob([new Uint8Array(png)]));
        const canvas = new OffscreenCanvas(image.width, image.height).getContext("2d");
        canvas.drawImage(image, 0, 0);
        return canvas.getImageData(8, 4, 80, 28).data.filter((one) => one < 200).length;
    }"""
    box = page.locator("#search")
    box.evaluate("box => { box.value = '__________' }")
    assert page.evaluate(count_dark, list(box.screenshot())) > 150


def test_the_histogram_is_split_by_level(page) -> None:
    parts = "all => all.reduce((sum, one) => sum + Number(one.style.flexGrow), 0)"
    for tone, events in ("bad", 54), ("other", 486):
        assert page.locator(f"#bars [data-tone={tone}]").evaluate_all(parts) == events
    expect(page.locator("#legend")).to_have_text("error54other486")
    page.locator("#bars > span").first.hover(force=True)
    expect(page.locator("#readout")).to_contain_text("00:05:00, 1 error")


def has_legend(page, counts: dict) -> None:
    """Also compares the bars, whose parts are found by the colours of the legend."""
    expect(page.locator("#legend li")).to_have_text([f"{name}{n:,}" for name, n in counts.items()])
    events_by_colour = """(swatches) => swatches.map((swatch) => {
        const colourOf = (one) => getComputedStyle(one).backgroundColor;
        const all = [...document.querySelectorAll("#bars em")];
        const same = all.filter((one) => colourOf(one) === colourOf(swatch));
        return same.reduce((sum, one) => sum + Number(one.style.flexGrow), 0);
    })"""
    assert page.locator("#legend em").evaluate_all(events_by_colour) == [*counts.values()]


def split_by(page, field: str) -> None:
    named(page, "combobox", "Split the histogram").select_option(label=f"Split by {field}")


def has_percentiles(page, field: str, texts: list[str]) -> None:
    expect(named(page, "group", field).locator(".percentiles dd")).to_have_text(texts)


def test_oldest_first_with_paging_links_and_surroundings(page, browser, server) -> None:
    def lists(page, events: list) -> None:
        messages = [one["message"] for one in events]
        expect(page.locator("#events .event td:last-child")).to_have_text(messages)

    named(page, "combobox", "Order of events").select_option("Oldest first")
    lists(page, LOGS[:200])
    named(page, "button", "message").click()
    expect(named(page, "group", "message")).to_contain_text("of the oldest 200")
    named(page, "button", "Show newer events").click()
    lists(page, LOGS[:400])
    named(page, "button", "Share").focus()
    with opened(browser, server.http_port, shared_link(page), server.token) as other:
        lists(other, LOGS[:400])
    search(page, "timeout")
    lists(page, [one for one in LOGS if "timeout" in one["message"]])
    page.locator(".event button").nth(1).click()
    named(page, "button", "Show surrounding events").click()
    around = [one["message"] for one in LOGS[:15]]
    expect(page.locator("dialog .event td:last-child")).to_have_text(around)


def test_oldest_first_reverses_ties_and_excludes_a_live_tail(page, server) -> None:
    messages = [f"m{n}" for n in range(30)]
    same_time = [{"at": "2026-03-01T08:00:00Z", "message": one} for one in messages]
    load(server, "ordered", same_time, time_path="at")
    listed, live = page.locator(".event td:last-child"), named(page, "button", "Live")
    order = named(page, "combobox", "Order of events")
    visit(page, "explore", table="ordered", column="message", order="oldest")
    expect(listed).to_have_text(messages)
    live.click()
    append(server, "ordered", [{"at": "2026-03-01T09:00:00Z", "message": "new"}])
    expect(listed).to_have_text(["new", *messages[::-1]])
    expect(order).to_have_value("")
    order.select_option("Oldest first")
    expect(listed).to_have_text([*messages, "new"])
    expect(live).to_have_attribute("aria-pressed", "false")
    visit(page, "explore", table="ordered", column="message", order="oldest", live="1")
    expect(listed).to_have_text(["new", *messages[::-1]])


def test_the_histogram_is_split_by_any_field(page, browser, server) -> None:
    split_by(page, "service")
    has_legend(page, {"cart": 360, "pay": 180})
    named(page, "slider", "Histogram").focus()
    press(page, "Home")
    expect(page.locator("#legend li")).to_have_text(["cart3", "pay2"])
    expect(page.locator("#bars")).to_have_attribute("aria-valuetext", re.compile("cart: 3, pay: 2"))
    press(page, "Escape")
    split_by(page, "user.country")
    has_legend(page, {"de": 72, "fr": 36, "no value": 432})
    search(page, "service:=cart")
    has_legend(page, {"de": 72, "no value": 288})
    with opened(browser, server.http_port, shared_link(page), server.token) as other:
        has_legend(other, {"de": 72, "no value": 288})
    search(page, "")
    split_by(page, "tags")
    has_legend(page, {"[]": 135, "[a, b, a]": 135, "[a, b]": 135, "[a]": 135})
    split_by(page, "level")
    has_legend(page, {"info": 486, "error": 54})
    expect(page.locator("#legend [data-tone=bad] + span")).to_have_text("error")
    split_by(page, "message")
    has_legend(page, dict.fromkeys(sorted(one["message"] for one in LOGS)[:7], 1) | {"other": 533})
    finds(page, 540)
    named(page, "button", "Open as SQL").click()
    expect(page.locator("#summary")).to_contain_text("200 rows")


def test_a_split_by_mixed_long_or_missing_values(page, server) -> None:
    values = [*[404] * 5, *["other"] * 4, *["x" * 2_000] * 3, *[True] * 2, None]
    load(server, "codes", [{"code": one, "user": {"name": "ann"}} for one in values])
    visit(page, "explore", table="codes", split="code")
    expect(page.locator("#legend li")).to_have_text(
        ["4045", "other4", "true2", "other3", "no value1"]
    )
    search(page, "-code:*")
    has_legend(page, {"no value": 1})
    with server.connect() as admin:
        admin.execute("CREATE VIEW nested AS SELECT _time, user FROM codes")
    visit(page, "explore", table="nested", split="user.name")
    has_legend(page, {"ann": 15})
    for field in "items.sku", MARKUP:
        visit(page, "explore", table="logs", split=field)
        expect(page.get_by_role("alert")).to_contain_text(f"can't be split by {field}")
        has_legend(page, {"error": 54, "other": 486})


def test_a_failed_split_leaves_the_search_usable(page) -> None:
    def refuse(route) -> None:
        is_split = "LIMIT 8" in route.request.post_data
        route.continue_(post_data={"sql": "FROM missing"} if is_split else None)

    page.route("**/v1/query", refuse)
    split_by(page, "service")
    expect(page.get_by_role("alert")).to_contain_text("can't be split by service")
    search(page, "timeout")
    shows(page, [one for one in LOGS if "timeout" in one["message"]])


def test_more_top_values(page, server) -> None:
    counts = {f"h{n}": 120 - n for n in range(120)}
    load(
        server, "fleet", [{"host": host} for host, events in counts.items() for _ in range(events)]
    )
    visit(page, "explore", table="fleet", open="host", count="host")
    has_values(page, "host", dict([*counts.items()][:5]))
    tab_to(page, "button", "Show more values", "Enter")
    has_values(page, "host", dict([*counts.items()][:25]))
    press(page, "Enter")
    has_values(page, "host", dict([*counts.items()][:100]))
    page.reload()
    has_values(page, "host", dict([*counts.items()][:100]))
    expect(named(page, "group", "host")).to_contain_text("Only the top 100")
    named(page, "button", "Show fewer values").click()
    has_values(page, "host", dict([*counts.items()][:5]))
    search(page, "host:(h1 OR h2)")
    has_values(page, "host", {"h1": 119, "h2": 118})
    expect(page.get_by_role("button", name="values")).to_have_count(0)


def test_percentiles_of_each_kind_of_number(page, server) -> None:
    events = [
        {
            "ms": n,
            "share": n / 8_000,
            "id": 2**60 + n,
            "mixed": n if n > 100 else "n/a",
            "name": "a",
        }
        for n in range(1, 1_001)
    ]
    load(server, "timed", [*events, '{"name": "b", "share": 1e999}'])
    visit(page, "explore", table="timed", open="name")
    for field, texts in {
        "ms": ["1", "500", "900", "950", "990", "1,000"],
        "share": ["0.000125", "0.0625", "0.1125", "0.11875", "0.12375", "0.125"],
        "id": [f"{2**60 + n:,}" for n in (1, 500, 900, 950, 990, 1_000)],
        "mixed": ["101", "550", "910", "955", "991", "1,000"],
    }.items():
        named(page, "button", field).click()
        has_percentiles(page, field, texts)
    has_percentiles(page, "name", [])
    search(page, "ms:<=100")
    has_percentiles(page, "ms", ["1", "50", "90", "95", "99", "100"])
    search(page, "name:=b")
    finds(page, 1)
    has_percentiles(page, "ms", [])


def test_percentiles_of_many_events_are_marked_as_estimates(page, server) -> None:
    load(server, "many", pa.table({"ms": range(100_001)}))
    visit(page, "explore", table="many", open="ms")
    rough = re.compile("≈")
    has_percentiles(page, "ms", ["0", *[rough] * 4, "100,000"])
    shown = page.locator(".percentiles dd").all_text_contents()[1:-1]
    numbers = [int(one[1:].replace(",", "")) for one in shown]
    assert numbers == pytest.approx([50_000, 90_000, 95_000, 99_000], rel=0.01)


def test_fields_and_values_are_completed(page, server) -> None:
    box, options = named(page, "textbox", "Search"), page.locator("#suggestions li")
    box.press_sequentially("timeout -coun")
    expect(options).to_have_text(["user.country"])
    press(page, "ArrowDown", "Enter")
    expect(options).to_have_text(["de", "fr"])
    options.last.click()
    expect(box).to_have_value("timeout -user.country:=fr ")
    box.fill('message:"timeout r1')  # Most of these events are too old to be on the screen.
    expect(options).to_have_text([f"timeout r{n}" for n in (100, 104, 108, 112, 116, 12, 120, 124)])
    press(page, "ArrowUp", "Tab", "Enter")
    shows(page, [LOGS[124]])
    box.fill('"no lev')
    expect(options).to_have_count(0)


def test_the_events_around_one_ignore_the_search(page, server) -> None:
    same_second = [{"at": f"2026-03-01T08:00:0{n // 90}Z", "odd": n % 2} for n in range(99)]
    load(
        server,
        "ties",
        [{**one, "message": f"m{n}"} for n, one in enumerate(same_second)],
        time_path="at",
    )
    visit(page, "explore", table="ties", q="m85", column="message")
    finds(page, 1)
    page.locator(".event button").click()
    named(page, "button", "Show surrounding events").click()
    listed = page.locator("dialog .event td:last-child")
    expect(listed).to_have_text([f"m{n}" for n in range(95, 74, -1)])
    expect(page.locator("dialog [aria-current]")).to_contain_text("m85")
    page.get_by_label("Among").select_option("odd:=1")
    expect(listed).to_have_text([f"m{n}" for n in range(97, 64, -2)])
    named(page, "button", "Show more").click()
    expect(listed).to_have_text([f"m{n}" for n in range(97, 24, -2)])


def test_the_events_around_one_in_a_view_or_in_one_record(page, server) -> None:
    lines = [{"tag": None if n < 5 else "t", "message": f"m{n:02}"} for n in range(40)]
    load(server, "burst", [{"at": "2026-03-01T08:00:00Z", **one} for one in lines], time_path="at")
    unpack = CollectionSettings(
        transform_sql="SELECT unnest(_doc->>'$.lines[*]') AS message FROM _input"
    )
    load(server, "record", [{"lines": [one["message"] for one in lines]}], settings=unpack)
    with server.connect() as admin:
        admin.execute("CREATE VIEW bursts AS SELECT _time, tag, message FROM burst")
    for table, current, expected in [
        ("bursts", "m25", range(15, 36)),
        ("bursts", "m02", [*range(32, 40), *range(5)]),
        ("record", "m12", range(22, 1, -1)),
    ]:
        visit(page, "explore", table=table, q=current, column="message")
        finds(page, 1)
        page.locator("#events .event button").click()
        named(page, "button", "Show surrounding events").click()
        expect(page.locator("dialog .event td:last-child")).to_have_text(
            [f"m{n:02}" for n in expected]
        )
        expect(page.locator("dialog [aria-current]")).to_contain_text(current)
        press(page, "Escape")


def test_levels_in_several_fields_and_of_several_types(page, server) -> None:
    levels = [{"level": "error"}, {"level": 30}, {"level": ["a"]}, {"severity": "ERROR"}]
    load(server, "mixed_levels", levels)
    visit(page, "explore", table="mixed_levels")
    finds(page, 4)
    parts = "all => all.reduce((sum, one) => sum + Number(one.style.flexGrow), 0)"
    assert page.locator("#bars [data-tone=bad]").evaluate_all(parts) == 2


@pytest.mark.parametrize("kind", ["text", "typed", "day"])
def test_a_click_on_a_time_finds_its_event_in_any_zone(page, server, kind: str) -> None:
    times = [datetime(2026, 3, 1, 2), datetime(2026, 3, 1, 7)]
    made = {"text": list(map(str, times)), "typed": times, "day": ["2026-03-01", "2026-03-02"]}
    load(server, f"made_{kind}", pa.table({"made": made[kind], "message": ["A", "B"]}))
    state = {"column": "message", "time": "_time", "zone": "America/New_York"}
    visit(page, "explore", table=f"made_{kind}", **state)
    finds(page, 2)
    page.locator(".event button").last.click()
    page.locator(".detail").get_by_role("button", name="Filter for made").click()
    finds(page, 1)
    expect(page.locator(".event td:last-child")).to_have_text(["A"])


@pytest.mark.parametrize("time", ["_time::TIMESTAMP", "make_timestamp(epoch_us(_time))"])
def test_a_view_with_times_without_a_zone_in_local_time(page, server, time: str) -> None:
    with server.connect() as admin:
        admin.execute(f"CREATE VIEW plain_{len(time)} AS SELECT {time} AS t FROM logs")
    state = {"from": "2026-03-01 09:00:00", "zone": "America/New_York"}
    visit(page, "explore", table=f"plain_{len(time)}", **state)
    finds(page, 60)
    expect(page.locator(".event button").first).to_have_text("2026-03-01 04:59:00.000")


def test_local_time_is_shown_entered_and_searched(page) -> None:
    named(page, "combobox", "Time zone").select_option("Asia/Tokyo")
    page.evaluate("localStorage.removeItem('zone')")
    expect(page.locator(".event button").first).to_have_text("2026-03-01 18:59:00.000")
    named(page, "button", "2026-03-01 09:00:00 to 18:59:00 Asia/Tokyo").click()
    expect(named(page, "textbox", "From")).to_have_value("2026-03-01 09:00:00")
    named(page, "textbox", "From").fill("2026-03-01 10:00")
    press(page, "Enter")
    shows(page, LOGS[60:])
    search(page, "_time:<2026-03-01T11:00")
    shows(page, LOGS[60:120])
    page.reload()
    shows(page, LOGS[60:120])


@pytest.mark.parametrize("zone", ["America/New_York", "Asia/Kathmandu"])
@pytest.mark.parametrize("hours", [1, 20, 100])
def test_bars_have_all_events_in_any_time_zone(page, server, zone: str, hours: int) -> None:
    name, start = f"clock_{zone[1]}{hours}", datetime(2026, 3, 6, tzinfo=UTC)
    load(
        server,
        name,
        [{"at": start + timedelta(hours=n * hours)} for n in range(100)],
        time_path="at",
    )
    visit(page, "explore", table=name, zone=zone)
    finds(page, 100)
    named(page, "slider", "Histogram").focus()
    press(page, "Home", "Shift+End")
    expect(page.locator("#readout")).to_contain_text("100 events")
    press(page, "Escape", "End")
    expect(page.locator("#readout")).to_contain_text(re.compile(r"from \S+ \d\d:00:00 to"))


def test_a_word_that_matches_longer_names_gets_a_hint(page, server) -> None:
    load(server, "hosts", [{"host": one} for one in ("web-1", "web-1-canary", "web-10")])
    visit(page, "explore", table="hosts", q="host: web-1")
    expect(page.get_by_role("alert")).to_contain_text("also matches web-1-canary")
    search(page, "host:=web-1")
    finds(page, 1)
    expect(page.get_by_role("alert")).to_have_count(0)


def test_top_values_and_coverage_of_each_kind_of_field(page) -> None:
    for field, counts, coverage in [
        ("user.country", {"de": 72, "fr": 36}, "In 20% of 540 events"),
        ("tags", {"a": 405, "b": 270}, "In 75% of 540 events"),
        ("items.sku", {"mug": 200}, "In 100% of the newest 200"),
    ]:
        named(page, "button", field).click()
        has_values(page, field, counts)
        expect(named(page, "group", field)).to_contain_text(coverage)
    named(page, "button", "message").click()
    expect(named(page, "group", "message")).to_contain_text("of the newest 200")
    named(page, "button", "Count all events").click()
    expect(named(page, "group", "message")).to_contain_text("of 540 events")
    named(page, "button", "Filter for tags:=b").click()
    finds(page, 270)
    named(page, "button", "Exclude user.country:*").click()
    shows(page, [one for one in LOGS if "b" in one["tags"] and "user" not in one])


ODD = {
    MARKUP: MARKUP,
    "a.b": "back\\slash\\",
    "not": "OR",
    "events": "star*",
    "value": "",
    "-x y": -1.5e-9,
    "__proto__": 2**63 - 1,
    "select": False,
    "nul": "a\0b\n');--",
    "day": "2026-03-01",
}


@pytest.mark.parametrize("table", ["odd", "odd_view"])
def test_a_click_finds_as_many_events_as_the_value_has(page, server, table) -> None:
    name = f"{table}_rows" if "view" in table else table
    others = [{"events": f"e{n % 7}"} for n in range(210)]
    load(server, name, [*others, *[ODD] * 40, {"__proto__": 2**63 - 2, "not": 1}])
    if "view" in table:
        view_reader(server, table, f"FROM {name}")
    visit(page, "explore", table=table, open="")
    for field in ODD:
        finds(page, 251)
        group = named(page, "group", field)
        named(page, "button", field).click()
        expect(group.locator("li small").first).to_have_text("40")
        expect(group).to_contain_text(f"In {'>99' if field == 'events' else 16}% of 251 events")
        group.locator("li button").first.click()
        finds(page, 40)
        page.get_by_role("button", name="Invert").click()
        finds(page, 211)
        page.get_by_role("button", name="Remove").click()
        named(page, "button", field).click()


def test_a_split_by_odd_names_and_values(page, server) -> None:
    load(server, "odd_split", [ODD] * 3)
    visit(page, "explore", table="odd_split")
    labels = {"value": '""', "-x y": "-1.5e-09", "select": "false"}
    for field, value in ODD.items():
        split_by(page, field)
        has_legend(page, {labels.get(field, value): 3})


def test_markup_in_events_and_links_stays_text(page, server) -> None:
    load(server, "marked", [{MARKUP: MARKUP, "_id": "own", "": 1}])
    visit(page, "explore", table="marked")
    assert_text(page, ".event")
    named(page, "button", f"Show {MARKUP} as a column").click()
    named(page, "button", MARKUP).click()
    page.locator(".event").click()
    split_by(page, MARKUP)
    for selector in "#legend", "#split", "th", ".value", ".detail dt", ".detail dd":
        assert_text(page, selector)
    for index in range(3):
        page.locator(".detail").get_by_role("button", name="Filter for").nth(index).click()
        finds(page, 1)
        page.locator(".event").click()
    assert_text(page, "#filters", MARKUP[:30])
    for name in "table", "time", "from", "q", "filter", "at":
        visit(page, "explore", **{"table": "marked", name: MARKUP})
        expect(page.locator("#explore[aria-busy=false] #explore-notices .bad")).to_be_visible()
        assert page.locator("img[src=x], i").count() == 0
    visit(page, "explore", table="marked", column=MARKUP, open=MARKUP, limit="1; DROP TABLE marked")
    assert_text(page, "th")
    visit(page, "explore", table="marked", q="\"x') OR true OR search('x\"")
    finds(page, 0)


def test_the_keyboard_alone_explores(page) -> None:
    tab_to(page, "button", "Search syntax", "Enter")
    expect(page.get_by_role("dialog")).to_contain_text("level:=error")
    press(page, "Escape")
    tab_to(page, "textbox", "Search", *"served", "Enter")
    finds(page, 405)
    tab_to(page, "button", "Filter for service:=pay", "Enter")
    finds(page, 135)
    tab_to(page, "searchbox", "Filter fields", *"coun")
    expect(page.locator(".field")).to_have_count(1)
    press(page, "Tab", "Enter", "Tab", "Enter")
    has_values(page, "user.country", {"fr": 27})
    expect(page.locator("#events th").nth(3)).to_have_text("user.country")
    tab_to(page, "button", "Skip the fields", "Enter")
    expect(named(page, "button", "Invert service:=pay")).to_be_focused()
    tab_to(page, "slider", "Histogram", "Home", "Shift+ArrowRight")
    said = "3 events from 2026-03-01 00:00:00 to 2026-03-01 00:10:00"
    expect(named(page, "slider", "Histogram")).to_have_attribute("aria-valuetext", said)
    press(page, "Enter")
    finds(page, 3)
    tab_to(page, "button", "2026-03-01 00:06:00.000", "Enter")
    tab_to(page, "button", "Show JSON", "Enter")
    expect(page.get_by_role("dialog")).to_contain_text('"message": "served r6"')
    press(page, "Escape")
    sent = []
    page.on("request", lambda one: one.post_data and sent.append(one.post_data_json["sql"]))
    tab_to(page, "button", 'Exclude message:="served r6"', "Enter")
    finds(page, 2)
    events, histogram = (one for one in sent if "search(" in one)
    tab_to(page, "button", "Open as SQL", "Enter")
    expect(page.locator(".cm-line")).to_have_text(f"{histogram};\n\n{events}".split("\n"))
    expect(page.locator("#summary")).to_contain_text("2 rows")


def test_live_tail_and_a_pinned_link(page, browser, server) -> None:
    def event(key: int, message: str) -> dict:
        time = datetime.now(UTC) - timedelta(seconds=10 - key)
        return {"id": key, "ts": time.isoformat(), "message": message, "service": "pay"}

    first = [event(1, "one"), event(2, "two")]
    load(server, "tail", first, key_path="id", time_path="ts")
    visit(page, "explore", table="tail", **{"from": "now-1h", "to": "now"})
    shows(page, first)
    pinned, current = shared_link(page), shared_link(page, pinned=False)
    period = page.locator("#exact-range").text_content()
    tab_to(page, "button", "Live", "Enter")
    later = [event(2, "replaced"), event(3, "three")]
    append(server, "tail", later)
    shows(page, [first[0], *later])
    page.locator(".event").first.click()
    expect(page.locator("#matches")).to_contain_text("paused")
    later.append(event(4, "four"))
    append(server, "tail", later[-1:])
    page.locator(".event").first.click()
    shows(page, [first[0], *later])
    with opened(browser, server.http_port, pinned, server.token) as other:
        shows(other, first)
        expect(other.locator("#exact-range")).to_have_text(period)
        named(other, "button", "Show current data").click()
        finds(other, 4)
    with opened(browser, server.http_port, current, server.token) as other:
        finds(other, 4)


def test_queries_that_are_no_longer_needed_are_cancelled(page, server) -> None:
    def slow_down(route) -> None:
        is_slow = re.search("'slow'|SELECT secret", route.request.post_data)
        endless = {"sql": ENDLESS, "timeout_s": 3600}
        route.continue_(post_data=endless if is_slow else None)

    def running(count: int) -> None:
        def has_count() -> bool:
            page.wait_for_timeout(10)  # Lets Playwright handle the routes.
            return sum(one.sql == ENDLESS for one in admin.queries()) == count

        eventually(has_count, f"{count} running queries")

    page.route("**/v1/query", slow_down)
    with server.connect() as admin:
        search(page, "slow")
        running(2)
        search(page, "served")
        running(1)
        named(page, "button", "secret").click()
        running(0)
        finds(page, 405)
        search(page, "slow")
        running(2)
        named(page, "link", "Cluster").click()
        running(0)


def test_a_reader_of_one_view_explores_it_on_a_phone(browser, server) -> None:
    load(server, "all_logs", LOGS)
    sql = "SELECT * EXCLUDE (secret) FROM all_logs WHERE service = 'cart'"
    carts = [one for one in LOGS if one["service"] == "cart"]
    with opened(browser, server.http_port, "#explore", view_reader(server, "carts", sql)) as page:
        page.set_viewport_size({"width": 360, "height": 700})
        named(page, "button", "Fields").click()
        shows(page, carts)
        expect(named(page, "combobox", "Collection or view")).to_have_text("carts")
        named(page, "button", "user.country").click()
        has_values(page, "user.country", {"de": 72})
        named(page, "button", "Live").click()
        append(server, "all_logs", LOGS[-3:])
        finds(page, len(carts) + 2)
        tab_to(page, "slider", "Histogram", "Home", "Enter")
        shows(page, carts[:3])
        page.locator(".event").first.click()
        expect(page.locator(".detail dt").first).to_have_text("time")
        expect(page.locator("main")).not_to_contain_text("secret")
        assert page.locator("main").evaluate("one => one.scrollWidth") == 360
        named(page, "button", "Share").click()
        expect(page.get_by_role("checkbox")).to_be_disabled()
        press(page, "Escape")
        search(page, "hidden")
        finds(page, 0)
        visit(page, "explore", table="all_logs")
        expect(page.get_by_role("alert")).to_contain_text("no collection or view all_logs")


def test_tables_without_events_or_times_and_with_many_fields(page, server) -> None:
    with server.connect() as admin:
        admin.create_collection("unused")
        admin.execute("CREATE VIEW levels AS SELECT level, count(*) AS n FROM logs GROUP BY 1")
        days = "(VALUES (DATE '1900-01-01'), (NULL), (DATE '2026-03-01')) t(day)"
        admin.execute(f"CREATE VIEW days AS FROM {days}")
    load(server, "wide", [{f"f{n}": n for n in range(745)}])
    for table, events, bars in ("unused", 0, 0), ("levels", 2, 0), ("days", 3, 2), ("wide", 1, 1):
        visit(page, "explore", table=table)
        finds(page, events)
        expect(page.locator(".event")).to_have_count(events)
        expect(page.locator("#bars span span:visible")).to_have_count(bars)
    expect(page.locator(".field")).to_have_count(100)
    named(page, "searchbox", "Filter fields").fill("f744")
    named(page, "button", "f744").click()
    has_values(page, "f744", {"744": 1})
