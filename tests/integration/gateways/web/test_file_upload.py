"""Loading a file over HTTP, and through the console's dialog."""

import asyncio
import gzip
import io
import threading
import zipfile
from contextlib import ExitStack, closing, suppress
from datetime import date
from unittest.mock import AsyncMock
from urllib.parse import urlencode

import psutil
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import xlsxwriter
from http_client import Http
from listening_server import listening
from playwright.sync_api import expect
from waiting import eventually
from web_page import chromium, named, opened

from alder.client import Error
from alder.common_errors import unavailable
from alder.errors import AlderError
from alder_common.processes.limited_process import Limits
from alder_server.gateways.http import files
from alder_server.gateways.intake import collections
from alder_server.gateways.intake.file_reader import FileReader

MARKUP = "<img src=x onerror=alert(1)>"
CSV = b"n,day\n1,2026-03-01\n2,2026-03-02\n"
MANY = b"".join(b'{"n":%d}\n' % n for n in range(12_000))
"""More than one message to the log."""


@pytest.fixture(scope="module")
def browser():
    with chromium() as context:
        yield context


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with listening(tmp_path_factory.mktemp("upload"), auth=True, postgres=False) as one:
        yield one


@pytest.fixture(scope="module")
def tokens(server):
    with server.connect() as connection:
        connection.create_collection("inbox", shards=1)
        connection.execute("CREATE VIEW narrow AS SELECT _time FROM inbox")
        access = connection.access
        access.grant("reader", ["query"], on="narrow")
        access.grant("writer", ["append"], on="inbox*")
        return {one: access.create_token(one, roles=[one]).secret for one in ("reader", "writer")}


@pytest.fixture
def http(server):
    return Http(server.http_port, server.token)


@pytest.fixture
def sign_in(browser, server):
    with opened(browser, server.http_port) as page:

        def with_token(token=server.token):
            page.fill("#token", token)
            page.keyboard.press("Enter")
            expect(page.locator("#login")).to_be_hidden()
            return page

        yield with_token


def load(http, name, data, **parameters):
    return http("POST", f"/v1/collections/{name}/files?{urlencode(parameters)}", data)


def begun(http, path, size_bytes=100, **more):
    """A request whose body has not been sent."""
    connection = http.connection()
    headers = {"authorization": f"Bearer {http.token}", "content-length": str(size_bytes)}
    connection.request("POST", f"/v1/collections/{path}", headers=headers | more)
    return closing(connection)


def workers():
    children = psutil.Process().children()
    found = []
    for one in children:
        with suppress(psutil.NoSuchProcess):  # It has ended since it was listed.
            found += [one] if "FileReader" in one.cmdline() else []
    return found


def previewed(name, data, modified_ms=0, **options):
    reader = FileReader()
    reader.receive(data)
    reader.open(name, modified_ms, options)
    return reader.preview()


def samples():
    parquet, archive, sheet = io.BytesIO(), io.BytesIO(), io.BytesIO()
    pq.write_table(pa.table({"n": [1, 2], "day": [date(2026, 3, 1), date(2026, 3, 2)]}), parquet)
    with zipfile.ZipFile(archive, "w") as one:
        one.writestr("a.csv", CSV)
    with xlsxwriter.Workbook(sheet) as book:
        book.add_worksheet().write_column(0, 0, ["n", 1, 2])
    return {
        "a.csv.gz": gzip.compress(CSV),
        "a.json": b'[{"n": 1},\n {"n": 2}]',
        "a.jsonl.zst": pa.compress(b'{"n": 1}\nbroken\n{"n": 2}', "zstd", asbytes=True),
        "a.parquet": parquet.getvalue(),
        "a.zip": archive.getvalue(),
        "a.xlsx": sheet.getvalue(),
    }


def drop(page, target, path):
    """Drags a real file, as the operating system would."""
    box = target.bounding_box()
    data = {"items": [], "files": [str(path)], "dragOperationsMask": 1}
    session = page.context.new_cdp_session(page)
    for kind in ("dragEnter", "dragOver", "drop"):
        at = {"x": box["x"] + 9, "y": box["y"] + 9}
        session.send("Input.dispatchDragEvent", {"type": kind, "data": data, **at})


def choose(page, name, data):
    with page.expect_file_chooser() as chooser:
        page.locator("#load-file").press("Enter")
    chooser.value.set_files({"name": name, "mimeType": "text/plain", "buffer": data})
    return named(page, "dialog", f"Load {name}")


@pytest.mark.parametrize("name", samples())
def test_formats(name):
    found = previewed(name, samples()[name])
    assert found["columns"][0] == {"name": "n", "type": "BIGINT"}
    assert [row[0] for row in found["rows"]] == ["1", "2"]


def test_ids_and_durations_are_not_suggested_as_the_time():
    data = b'{"id":1772323200,"wait_time":12,"seen":"2026-03-01T10:00:00Z","ts":1772323200}'
    assert previewed("a.jsonl", data)["time_paths"] == ["ts", "seen"]


def test_a_log_takes_its_year_from_the_file():
    found = previewed("syslog", b"Mar  1 10:00:00 host cron[1]: hello\n", 1_600_000_000_000)
    assert "2020-03-01T10:00:00" in found["rows"][0]


def test_the_file_name_is_never_opened(tmp_path):
    (tmp_path / "other.csv").write_text("a,b\n8,9\n")
    for name in (str(tmp_path / "other.csv"), str(tmp_path), "-"):
        assert previewed(name, CSV)["rows"][0] == ["1", "2026-03-01"]


@pytest.mark.parametrize("name", ["a.parquet", "a.xlsx", "a.jsonl", "a.png"])
def test_an_unreadable_file_is_named_in_the_error(name):
    with pytest.raises(AlderError, match=name):
        previewed(name, b"\x89PNG\r\n\x1a\n" + bytes(range(256)))


def test_a_preview_stores_nothing_and_a_load_keeps_types(http):
    data = samples()["a.parquet"]
    assert http("POST", "/v1/collections/typed/files/preview", data)["time_paths"] == ["day"]
    assert b"typed" not in http("GET", "/v1/catalog").body
    positions = load(http, "typed", data, time_path="day")["positions"]
    sql = "SELECT typeof(day), day(_time) FROM typed ORDER BY n"
    assert http.rows(sql, min_positions=positions) == [("DATE", 1), ("DATE", 2)]
    assert load(http, "typed", data, time_path="n").status == 409
    assert workers() == []


def test_only_the_same_file_in_the_same_collection_is_a_repeat(http, server):
    assert load(http, "again", CSV)["repeated"] == 0
    assert load(http, "again", CSV.replace(b"03", b"04"))["repeated"] == 0
    with server.connect() as connection:
        connection.drop_collection("again")
    assert load(http, "again", CSV)["repeated"] == 0


def test_the_readable_part_of_a_damaged_file_is_loaded(http):
    answer = load(http, "cut", gzip.compress(MANY)[:-2000], filename="cut.jsonl.gz")
    assert "cut.jsonl.gz" in answer["damage"]
    assert 0 < answer["documents"] < 12_000


@pytest.mark.parametrize("route", ["files", "files/preview"])
def test_refusals_do_not_wait_for_the_body(server, tokens, route):
    for user, name, more, status in [
        ("reader", "inbox", {}, 403),
        ("writer", "inbox_new", {}, 404),
        ("writer", "inbox-", {}, 400),
        ("writer", "inbox", {"size_bytes": files.FILE_BYTES_MAX + 1}, 413),
        ("writer", "inbox", {"content-type": "multipart/form-data"}, 400),
    ]:
        with begun(Http(server.http_port, tokens[user]), f"{name}/{route}", **more) as request:
            assert request.getresponse().status == status


@pytest.mark.parametrize(
    ("limit", "value", "message"),
    [
        ("FILE_BYTES_MAX", 1000, "the file exceeds"),
        ("CONVERTED_BYTES_MAX", len(MANY), "as JSON"),
        ("LIMITS", Limits(60, 1 << 20), "reading the file needs more"),
    ],
)
def test_a_file_over_a_limit_changes_nothing(http, monkeypatch, limit, value, message):
    monkeypatch.setattr(files, limit, value)
    answer = load(http, "bomb", iter([gzip.compress(MANY * 3)]))  # Without a Content-Length.
    assert answer.status == 413
    assert message in answer["error"]["message"]
    assert b"bomb" not in http("GET", "/v1/catalog").body
    assert workers() == []


def test_an_error_after_some_progress_is_the_last_line(http, monkeypatch):
    monkeypatch.setattr(collections, "append", AsyncMock(side_effect=unavailable("log is down")))
    answer = http("POST", "/v1/collections/late/files", CSV, accept="application/x-ndjson")
    first, last = answer.body.splitlines()
    assert first == b'{"stored":0,"documents":2}'
    assert b"log is down" in last


def test_a_stalled_upload_times_out(http, monkeypatch):
    monkeypatch.setattr(files, "UPLOAD_S", 0)
    with begun(http, "slow/files") as request:
        assert b"did not arrive" in request.getresponse().read()


def test_workers_are_limited_and_end_when_their_clients_leave(http):
    with ExitStack() as stack:
        for _ in range(files.READERS_MAX):
            stack.enter_context(begun(http, "slow/files")).send(b"a")
        eventually(lambda: len(workers()) == files.READERS_MAX, "busy workers")
        assert load(http, "slow", b"").status == 429
    eventually(lambda: load(http, "slow", b"").status == 400, "a free slot")
    eventually(lambda: not workers(), "the end of the workers")


def test_stalled_uploads_do_not_block_other_users(http, server, tokens):
    writer = Http(server.http_port, tokens["writer"])
    with ExitStack() as stack:
        for _ in range(files.READERS_MAX):
            stack.enter_context(begun(http, "slow/files/preview")).send(b"a")
        eventually(lambda: len(workers()) == files.READERS_MAX, "busy workers")
        assert load(http, "slow", CSV).status == 429
        assert writer("POST", "/v1/collections/inbox/files/preview", CSV).status == 200
    eventually(lambda: not workers(), "the end of the workers")


def test_uploads_count_against_the_quotas_of_queries(server, tokens):
    with server.connect() as admin:
        admin.access.set_quotas("small", concurrent_queries=1, query_memory_bytes=32 << 20)
        user = Http(server.http_port, admin.access.create_token("s", ["small", "writer"]).secret)
    path, large = "/v1/collections/inbox/files/preview", io.BytesIO()
    pq.write_table(pa.table({"a": ["x" * 40_000_000]}), large, compression="zstd")
    assert b"under the quotas of s" in user("POST", path, large.getvalue()).body
    assert user("POST", path, CSV).status == 200
    with begun(user, "inbox/files/preview") as request:
        request.send(b"a")
        eventually(workers, "a busy worker")
        assert b"quota concurrent_queries" in user("POST", path, CSV).body
        with server.connect(token=user.token) as same, pytest.raises(Error, match="concurrent_q"):
            same.execute("SELECT 1")
    eventually(lambda: not workers(), "the end of the worker")


def test_an_upload_follows_the_key_and_the_earlier_files(server, http):
    march = b"id;day;a;b\n1.10;02/03/2026;1;2\n1.1;04/03/2026;1\n"
    types = "/v1/collections/days/files?filename=march.csv&option=types=a:text&option=types=b:text"
    with server.connect() as connection:
        connection.create_collection("days", key_path="id")
        refused = http("POST", types, march)
        assert refused.status == 400
        assert b"line 2 of march.csv: 02/03/2026 in column 'day' is ambiguous" in refused.body
        assert load(http, "days", b"id;day\n1.1;25/02/2026\n", filename="a.csv").status == 200
        assert http("POST", types, march)["quarantined"] == 1
        sql, end = "SELECT id, month(day), a, b FROM days ORDER BY 2", connection.log_end("days")
        rows = connection.execute(sql, min_positions=end).fetchall()
        assert rows == [("1.1", 2, None, None), ("1.10", 3, "1", "2")]
        (entry,) = connection.quarantine("days")
        assert entry.reason == "line 3 of march.csv: 3 fields where the header has 4"


def test_a_drop_on_the_editor_loads_the_file_and_markup_stays_text(sign_in, http, tmp_path):
    page, path = sign_in(), tmp_path / f"{MARKUP}.csv"
    rows = f"{MARKUP},01/02/2026\n" * 3
    path.write_text(f"a.{MARKUP},{MARKUP}\n{rows}{MARKUP},too,many\n{rows}")
    named(page, "link", "Query").click()
    drop(page, named(page, "textbox", "SQL"), path)
    dialog = named(page, "dialog", f"Load {path.name}")
    expect(dialog).to_contain_text("use the option dates=day-first or dates=month-first")
    expect(dialog.locator("img")).to_have_count(0)
    named(dialog, "textbox", "Read options").fill("dates=day-first header=yes")
    named(dialog, "button", "Preview").click()
    expect(dialog.locator("th")).to_have_text([f"a\\.{MARKUP}VARCHAR", f"{MARKUP}DATE"])
    expect(named(dialog, "cell", MARKUP)).to_have_count(6)
    expect(named(dialog, "combobox", "Event time")).to_have_value(MARKUP)
    expect(dialog.locator("img")).to_have_count(0)
    assert "01/02" not in page.locator(".cm-content").inner_text()
    named(dialog, "button", "Load").click()
    name = "img_src_x_onerror_alert_1"
    expect(dialog.get_by_role("link")).to_have_attribute("href", f"#explore?table={name}")
    expect(dialog).to_contain_text(f"Loaded 6 rows into {name}.1 record went to quarantine")
    expect(dialog.locator("img")).to_have_count(0)
    assert http.rows(f"SELECT month(_time), count(*) FROM {name} GROUP BY 1") == [(2, 6)]


def test_the_page_asks_for_a_name_and_sends_the_zone_and_all_types(sign_in, http):
    dialog = choose(sign_in(), "Продажи 2026.csv", b"a,b,c,at\n1,2,3,2026-03-01 08:00:00\n")
    expect(named(dialog, "textbox", "Collection")).to_be_focused()
    expect(named(dialog, "textbox", "Collection")).to_have_value("")
    named(dialog, "textbox", "Collection").fill("sales")
    named(dialog, "textbox", "Read options").fill("types=a:text header=yes types=b:text, c:text")
    named(dialog, "combobox", "Time zone").fill("Mars/Olympus")
    named(dialog, "button", "Preview").click()
    named(dialog, "button", "Load").click()
    expect(dialog.locator(".notice.bad")).to_contain_text("Mars/Olympus")
    named(dialog, "combobox", "Time zone").fill("Europe/Moscow")
    named(dialog, "button", "Load").click()
    expect(named(dialog, "link", "Explore sales")).to_be_visible()
    assert http.rows("SELECT a, b, c, hour(_time) FROM sales") == [("1", "2", "3", 5)]


def test_by_keyboard_and_a_second_copy_only_on_request(sign_in, http):
    page, waits = sign_in(), []

    def hold(route):
        waits.append(route) if "min_positions" in route.request.post_data else route.continue_()

    dialog = choose(page, "2026 Café.csv.gz", gzip.compress(CSV))
    expect(named(dialog, "button", "Load")).to_be_focused()
    page.route("**/v1/query", hold)
    page.keyboard.press("Enter")
    eventually(lambda: "Indexing" in dialog.inner_text() and waits, "the wait for the rows")
    expect(dialog.get_by_role("link")).to_have_count(0)
    waits[0].continue_()
    page.unroute("**/v1/query")
    expect(named(dialog, "link", "Explore t_2026_cafe")).to_be_focused()
    page.keyboard.press("Enter")
    expect(dialog).to_have_count(0)

    dialog = choose(page, "2026 Café.csv", CSV)
    expect(dialog).to_contain_text("t_2026_cafe exists")
    named(dialog, "button", "Append").press("Enter")
    expect(dialog).to_contain_text("nothing was added")
    named(dialog, "button", "Append a second copy").press("Enter")
    expect(dialog.get_by_role("link")).to_be_focused()
    assert http.rows("SELECT count(*) FROM t_2026_cafe") == [(4,)]


def test_a_cancelled_load_resumes_without_duplicates(sign_in, http, monkeypatch):
    append, stalled = collections.append, threading.Event()

    async def stalling_once(backend, request, *rest):
        if request.sequence and not stalled.is_set():
            stalled.set()
            await asyncio.Future()
        return await append(backend, request, *rest)

    monkeypatch.setattr(collections, "append", stalling_once)
    dialog = choose(sign_in(), "many.jsonl", MANY)
    named(dialog, "button", "Load").dblclick()
    expect(dialog.get_by_role("status")).to_have_text("Stored 10,000 of 12,000")
    eventually(stalled.is_set, "the second message")
    named(dialog, "button", "Cancel").click()
    expect(dialog).to_contain_text("Some rows may be stored")
    eventually(lambda: not workers(), "the end of the worker")
    named(dialog, "button", "Load").click()
    expect(dialog.get_by_role("link")).to_be_visible()
    assert http.rows("SELECT count(*), count(DISTINCT n) FROM many") == [(12_000, 12_000)]


def test_a_reader_of_one_view_is_refused(sign_in, tokens):
    dialog = choose(sign_in(tokens["reader"]), "a.csv", CSV)
    expect(dialog.get_by_role("alert")).to_contain_text("reader lacks the privilege append")
    expect(named(dialog, "button", "Load")).to_have_count(0)


def test_a_writer_can_choose_the_collection_that_is_allowed(sign_in, tokens):
    dialog = choose(sign_in(tokens["writer"]), "a.csv", CSV)
    named(dialog, "textbox", "Collection").fill("inbox")
    named(dialog, "button", "Preview").click()
    named(dialog, "button", "Append").click()
    expect(dialog).to_contain_text("Loaded 2 rows into inbox.You lack the privilege to query")
    expect(dialog.get_by_role("link")).to_have_count(0)


def test_the_page_refuses_a_large_file_and_a_folder_itself(sign_in, tmp_path):
    page = sign_in()
    with (tmp_path / "large.csv").open("wb") as file:
        file.truncate(files.FILE_BYTES_MAX + 1)
    drop(page, page.locator("main"), file.name)
    expect(page.get_by_role("dialog")).to_contain_text(
        f"The file exceeds {files.FILE_BYTES_MAX >> 20} MiB."
    )
    drop(page, page.locator("main"), tmp_path)
    expect(page.get_by_role("dialog")).to_contain_text("This is a folder")


@pytest.mark.parametrize("options", ["partitions = 3", "key = 'n', merge = true"])
def test_files_load_again_once_their_rows_are_gone(server, http, options):
    def reload_after(sql, statuses=(200, 200)):
        db.execute(sql)
        for data, status in zip((b'{"n":1}', b'{"n":2}\n{"n":3}') * 2, statuses * 2, strict=True):
            assert load(http, "reloaded", data).status == status
        sql = "SELECT list(n ORDER BY n) FROM reloaded"
        return db.execute(sql, min_positions=db.log_end("reloaded")).fetchone()[0]

    with server.connect() as db:
        db.execute("DROP TABLE IF EXISTS reloaded")
        assert reload_after(f"CREATE COLLECTION reloaded WITH ({options})") == [1, 2, 3]
        assert reload_after("DELETE FROM reloaded r where n = 3", (200, 409)) == [1, 2]
        assert reload_after("DELETE FROM reloaded WHERE n = 2") == [1, 2, 3]
        assert reload_after("DELETE FROM reloaded WHERE n = 1") == [1, 2, 3]
        assert reload_after("DELETE FROM reloaded WHERE n = 9") == [1, 2, 3]
        assert reload_after("TRUNCATE reloaded") == [1, 2, 3]
        assert reload_after("DELETE FROM reloaded;") == [1, 2, 3]
