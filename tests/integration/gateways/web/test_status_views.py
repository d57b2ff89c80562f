"""The figures and links of the console's Collections and Cluster views."""

import pytest
from listening_server import listening
from playwright.sync_api import expect
from waiting import eventually
from web_page import chromium, named, opened

from alder_server.serve.standalone import StandaloneSettings
from leaf.settings import LeafSettings


@pytest.fixture(scope="module")
def restarted(tmp_path_factory):
    """A server that has read no record since its start."""
    root = tmp_path_factory.mktemp("status")
    (file := root / "rows.jsonl").write_text('{"n": 1}\n')
    settings = StandaloneSettings(leaf=LeafSettings(seal_rows=100))
    with listening(root, postgres=False, settings=settings) as server, server.connect() as db:
        db.create_collection("from_file", shards=1, source_urls=[file.as_uri()])
        for name, rows in {"empty": 0, "in_tail": 1, "sealed": 100}.items():
            db.create_collection(name, shards=1, log_partitions=1, time_path="at")
            db.append(name, [{"at": "2020-01-01T00:00:00Z"}] * rows)
        eventually(lambda: all(map(db.status().rows, ("from_file", "in_tail"))), "the rows")
        eventually(
            lambda: any(one.segments for one in db.status().replicas("sealed").values()),
            "a segment",
        )
    with listening(root, postgres=False) as server:
        yield server


@pytest.fixture(scope="module")
def browser():
    with chromium() as context:
        yield context


@pytest.fixture
def page(browser, restarted):
    with opened(browser, restarted.http_port) as one:
        yield one


def test_the_last_record_is_known_after_a_restart(page, restarted) -> None:
    with page.expect_response("**/status") as response:
        named(page, "link", "Collections").click()
    times = {one["name"]: one["last_record_us"] for one in response.value.json()["collections"]}
    with restarted.connect() as db:
        sql = "SELECT epoch_us(max(_log_time)) FROM "
        assert times == {name: db.execute(sql + name).fetchone()[0] for name in times}
    expect(page.locator("[data-title='Last record']")).to_contain_text(
        ["\N{EN DASH}", *["ago"] * 3]
    )


def test_a_collection_links_to_its_events(page) -> None:
    named(page, "link", "Collections").click()
    named(page, "link", "sealed").click()
    expect(named(page, "heading", "Suggested queries")).to_be_visible()
    expect(named(page, "link", "Explore events")).to_have_attribute("href", "#explore?table=sealed")


def test_each_red_banner_counts_as_a_problem(page) -> None:
    status = {
        "collections": [{"name": "a", "source_error": "the file is gone"}, {"name": "b"}],
        "problems": [{"collection": "b", "part": part, "message": "damaged"} for part in "xy"],
        "unreachable": ["leaf-7"],
        "warnings": ["the log is not trimmed"],
    }
    page.route("**/status", lambda route: route.fulfill(json=status))
    named(page, "link", "Cluster").click()
    expect(page.locator(".notice.bad:visible")).to_have_count(3)
    assert page.locator("dt:text-is('Problems') + dd").inner_text() == "3"
