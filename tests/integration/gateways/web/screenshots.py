"""Takes screenshots of every view. Runs only when named: SHOTS=DIR pytest FILE."""

import math
import os
import random
import time
from contextlib import closing
from datetime import datetime, timedelta

from http_client import ENDLESS, Http
from listening_server import listening
from playwright.sync_api import expect
from web_page import chromium, named, opened, run, write
from webhook_receiver import receiving

from aggregator.service import AggregatorSettings
from alder_server.serve.demo_events import demo_events
from alder_server.serve.standalone import StandaloneSettings

CITIES = {"Paris": (48.9, 2.4), "Berlin": (52.5, 13.4), "Madrid": (40.4, -3.7), "Lyon": (45.8, 4.8)}
LOOKS = {"phone": ("light", 390, 844), "dark": ("dark", 1280, 800), "light": ("light", 1280, 800)}


def rides(chance: random.Random):
    for hour in range(96):
        for _ in range(int(45 + hour / 4 - 32 * math.cos(hour / 3.82) + chance.gauss(0, 4))):
            [city] = chance.choices(list(CITIES), [9, 6, 4, 2])
            lat, lon = (round(chance.gauss(one, 0.4), 4) for one in CITIES[city])
            km = round(chance.gammavariate(3, 2), 1)
            yield {
                "started": datetime(2026, 3, 2)
                + timedelta(0, int((hour + chance.random()) * 3600)),
                "city": city,
                "km": km,
                "fare": round(3 + km * chance.gauss(1.8, 0.25), 2),
                "payment": chance.choice(["card", "card", "cash", None]),
                "pickup": {"lat": lat, "lon": lon},
            }


def fill(connection) -> None:
    connection.create_collection("rides", time_path="started", shard_by_path="fare", shards=2)
    connection.create_collection("users", key_path="id", shards=1)
    users = [{"id": n, "plan": ["free", "plus", "team"][n % 7 % 3]} for n in range(500)]
    token = connection.append("rides", rides(random.Random(1)))
    token |= connection.append("users", [*users, '{"id": 7, "plan": "fr', '{"plan": "team"}'])
    connection.create_collection("shop", time_path="time")
    token |= connection.append("shop", demo_events(int(time.time())))
    connection.execute("SELECT count(*) FROM shop", min_positions=token).fetchall()
    connection.execute("SELECT count(*) FROM rides, users", min_positions=token).fetchall()
    connection.execute("CREATE VIEW long_rides AS FROM rides WHERE km > 10").fetchall()
    connection.cluster.wait(connection.cluster.submit(connection.cluster.plan_split("rides", 0)))


def explore(page, shoot) -> None:
    settled = "#explore[aria-busy=false] "
    named(page, "link", "Explore").click()
    shoot("explore-rides", settled + ".event")
    named(page, "combobox", "Collection or view").select_option("shop")
    shoot("explore", settled + "th:text('message')")
    split, order = (
        named(page, "combobox", one) for one in ("Split the histogram", "Order of events")
    )
    split.select_option("request.path")
    order.select_option("oldest")
    named(page, "button", "duration_ms").click()
    shoot("split", settled + ".percentiles [title]")
    split.select_option("")
    order.select_option("")
    named(page, "button", "Exclude level:=info").click()
    shoot("filtered", settled + "#filters span")
    page.locator(".event button").first.click()
    shoot("event", ".detail")
    named(page, "button", "Show surrounding events").click()
    shoot("surroundings", "dialog [aria-current]")
    page.keyboard.press("Escape")
    named(page, "textbox", "Search").fill("duration_ms:>40 service:")
    shoot("suggestions", "#suggestions li")
    named(page, "textbox", "Search").fill("")
    named(page, "button", "Share").click()
    shoot("share", "dialog .check")
    page.keyboard.press("Escape")


def alerts(page, shoot, webhook: str) -> None:
    named(page, "button", "Alert on this").click()
    named(page, "button", "Replay").click()
    shoot("replay", "#replay-report table")
    named(page, "button", "Create alert").click()
    named(page, "textbox", "Name").fill("shop_errors")
    named(page, "textbox", "Webhook").fill(webhook)
    shoot("create-alert", "dialog .check")
    page.keyboard.press("Enter")
    named(page, "link", "Show the alert").click()
    shoot("alert", "#view td")
    named(page, "link", "Alerts").click()
    shoot("alerts", "h1:text('Alerts')")


def editor(page, shoot) -> None:
    named(page, "link", "Query").click()
    named(page, "tab", "Chart").click()
    minutes = "SELECT date_trunc('minute', _time) AS minute, level, count(*) FROM shop GROUP BY ALL"
    run(page, f"SELECT count(*) AS events FROM shop;\n{minutes}")
    shoot("outage", "#chart canvas")
    named(page, "button", "1 · SELECT").click()
    shoot("number", "#chart dd")
    named(page, "button", "History").click()
    shoot("history", ".history")
    page.keyboard.press("Escape")
    named(page, "tab", "Table").click()
    run(page, "FROM shop LIMIT 100")
    page.get_by_role("columnheader", name="service").click()
    named(page, "rowheader", "2").click()
    shoot("row", "dialog dl")
    page.keyboard.press("Escape")


def test_screenshots(tmp_path) -> None:
    def settings(hooks) -> StandaloneSettings:
        return StandaloneSettings(aggregator=AggregatorSettings(webhook_hosts=hooks.url))

    with (
        receiving() as hooks,
        listening(tmp_path, auth=True, leaves=2, settings=settings(hooks)) as server,
        server.connect() as connection,
        chromium() as browser,
        opened(browser, server.http_port) as page,
    ):

        def shoot(name: str, awaited: str) -> None:
            expect(page.locator(awaited).first).to_be_visible()
            page.mouse.move(0, 0)
            for look, (colours, width, height) in LOOKS.items():
                page.set_viewport_size({"width": width, "height": height})
                page.emulate_media(color_scheme=colours)
                page.wait_for_timeout(300)
                page.screenshot(path=f"{os.environ['SHOTS']}/{name}-{look}.png")

        fill(connection)
        shoot("login", "#token")
        page.fill("#token", server.token)
        page.keyboard.press("Enter")
        shoot("start", ".questions")
        for kind in ("Time series", "Bars", "Scatter", "Map", "Table"):
            named(page, "tab", "Start").click()
            page.locator(".questions button", has_text=kind).first.click()
            shown = "[role=gridcell]" if kind == "Table" else f"canvas[aria-label^='{kind}']"
            shoot(kind.split()[0].lower(), shown)
        run(page, "SELECT fair FROM rides")
        shoot("error", "#failure p")
        write(page, "SELECT city, avg(fare) FROM rides WHERE km > 5 GROUP BY 1")
        named(page, "button", "Analyze").click()
        shoot("plan", ".tree")
        write(page, "FROM rides SELECT pi")
        shoot("completion", "#editor [role=listbox]")
        explore(page, shoot)
        alerts(page, shoot, hooks.url)
        editor(page, shoot)
        for view in ("Cluster", "Quarantine", "Collections"):
            named(page, "link", view).click()
            shoot(view.lower(), f"h1:text('{view}')")
        named(page, "link", "rides").click()
        shoot("collection", "h1:text('rides')")
        with closing(Http(server.http_port).connection()) as other:
            other.request("POST", "/v1/query", ENDLESS, {"authorization": f"Bearer {server.token}"})
            named(page, "link", "Running").click()
            shoot("running", "td.long")
