"""The benchmark code: generators keep the published shapes, and statistics count every sample."""

import os
import subprocess
from collections import Counter
from functools import partial
from pathlib import Path

import duckdb
import numpy as np
import orjson
import pytest

import alder
from bench import figures, options, page, report, run
from bench.generators import files, jsonbench, rockbench, strings
from bench.harness import callers, clients, pace
from bench.harness.server import server
from bench.queries import aggregations, dashboards
from bench.scorecard.table import format_table

EVENTS = 40_000


@pytest.fixture(scope="module")
def events() -> list[dict]:
    return list(map(orjson.loads, jsonbench.chunk(EVENTS, 1, 0, EVENTS).splitlines()))


def test_events_are_a_function_of_seed_and_index() -> None:
    assert jsonbench.chunk(1000, 1, 0, 300) == jsonbench.chunk(1000, 1, 0, 300)
    assert jsonbench.chunk(1000, 1, 0, 300) != jsonbench.chunk(1000, 2, 0, 300)
    assert jsonbench.chunk(1000, 1, 300, 300) != jsonbench.chunk(1000, 1, 0, 300)


def test_a_file_is_its_chunks_in_order(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = jsonbench.write(tmp_path / "events.jsonl", 500)
    assert path.read_bytes() == jsonbench.chunk(500, 1, 0, 500)
    monkeypatch.setattr(files, "CHUNK_ROWS", 200)
    path = files.write(tmp_path / "parts.jsonl", 500, partial(jsonbench.chunk, 500, 1))
    parts = [jsonbench.chunk(500, 1, first, rows) for first, rows in [(0, 200), (200, 200)]]
    assert path.read_bytes() == b"".join([*parts, jsonbench.chunk(500, 1, 400, 100)])


@pytest.mark.slow
def test_events_have_the_published_shares(events: list[dict]) -> None:
    counts = Counter(event.get("commit", {}).get("collection", "") for event in events)
    for collection, kind in jsonbench.KINDS.items():
        expected = kind.events * EVENTS / 1e6
        assert abs(counts[collection] - expected) <= 5 * expected**0.5 + 1, collection
    creations = Counter(
        event["commit"]["collection"]
        for event in events
        if event.get("commit", {}).get("operation") == "create"
    )
    for collection in ("app.bsky.feed.like", "app.bsky.actor.profile"):
        share = creations[collection] / counts[collection]
        assert share == pytest.approx(jsonbench.KINDS[collection].create_share, abs=0.06)


@pytest.mark.slow
def test_events_have_the_published_shape(events: list[dict]) -> None:
    times = [event["time_us"] for event in events]
    assert times == sorted(set(times))
    subjects = set()
    for event in events:
        commit = event.get("commit")
        if commit is None:
            assert {event["kind"]} == event.keys() - {"did", "time_us", "kind"}
        elif commit["operation"] == "create":
            assert commit["record"]["$type"] == commit["collection"]
            assert len(commit["cid"]) == 59
            subjects.add(type(commit["record"].get("subject")))
        else:
            assert not commit.keys() & {"record", "cid"}
        assert len(event["did"]) == 32
    assert subjects == {dict, str, type(None)}
    assert 420 <= np.mean([len(orjson.dumps(event)) for event in events]) <= 500


@pytest.mark.slow
@pytest.mark.parametrize("events_count", [1_000_000, 10_000_000])
def test_the_number_of_distinct_users_is_as_published(events_count: int) -> None:
    """Draws all users of a collection in the same way as the generator."""
    kind = jsonbench.KINDS["app.bsky.feed.post"]
    assert kind.people is not None
    pool = jsonbench.people_pool(events_count, "app.bsky.feed.post")
    draws = int(kind.events * events_count / 1e6 * kind.create_share)
    drawn = (pool * np.random.default_rng(5).random(draws) ** 2.5).astype(np.int64)
    expected = kind.people[0 if events_count == 1_000_000 else 1]
    assert len(np.unique(drawn)) == pytest.approx(expected, rel=0.02)


def test_hashed_words_are_unique_to_their_number() -> None:
    words = strings.hashed_words(np.array([5, 6, 5]), 24, 0).to_pylist()
    assert words[0] == words[2] != words[1]
    many = strings.hashed_words(np.arange(50_000), 11, 3).to_pylist()
    assert len(set(many)) == len(many)


def test_time_words_sort_by_time() -> None:
    times = np.sort(np.random.default_rng(1).integers(10**15, 2 * 10**15, 1000))
    words = strings.time_words(times, np.zeros(1000, dtype=np.int64)).to_pylist()
    assert words == sorted(words)


def test_prose_has_the_requested_words() -> None:
    texts = strings.Prose(1).texts(np.random.default_rng(2), 500, 2, 9).to_pylist()
    assert {len(text.split(" ")) for text in texts} == set(range(2, 10))
    assert all("" not in text.split(" ") for text in texts)


def test_percentiles_are_samples() -> None:
    samples = [float(value) for value in range(100, 0, -1)]
    assert figures.median(samples) == 50
    assert figures.percentile(samples, 0.99) == 99
    assert figures.percentile(samples, 1.0) == 100
    assert figures.percentile([7.0], 0.0) == 7
    with pytest.raises(ValueError, match="no samples"):
        figures.percentile([], 0.5)


def test_geometric_mean() -> None:
    assert figures.geometric_mean([1, 100]) == pytest.approx(10)


def test_interleaving_rotates_systems_and_samples_each_equally() -> None:
    order: list[str] = []
    clock = iter(range(10**6))

    def system(name: str):
        return lambda task: order.append(name) or (name, task, next(clock))

    names = {"a": system("a"), "b": system("b"), "c": system("c")}
    runs = figures.interleaved(names, list(range(6)), budget_s=1e9, warm_up=False)
    assert [len(one.samples_s) for one in runs.values()] == [6, 6, 6]
    assert order[:6] == ["a", "b", "c", "b", "c", "a"]
    assert [answer[:2] for answer in runs["b"].results] == [("b", task) for task in range(6)]
    runs = figures.interleaved(names, list(range(6)), budget_s=0.0, warm_up=True)
    assert [len(one.samples_s) for one in runs.values()] == [figures.RUNS_MIN] * 3


def test_a_target_without_its_peer_is_an_error_in_the_table() -> None:
    row = report.Row("load-json", "work")
    verdict = report.at_least(">= 2 x chdb", 10, None, 2)
    row.compare("rate", "events/s", 10, {}, [verdict])
    assert row.errors
    assert row.lines[0].verdicts == []


def test_verdicts() -> None:
    assert report.at_least("t", 10, 4, 2) == report.Verdict("t", 2.5, True)
    assert report.at_most("t", 10, 4, 2) == report.Verdict("t", 2.5, False)


def test_results_compare_as_sets_of_plain_rows() -> None:
    from_one = aggregations.plain([("a", 1.0), ("", 2)])
    from_other = aggregations.plain([(None, 2), ("a", 1)])
    assert aggregations.same(from_one, from_other)
    assert not aggregations.same(from_one, from_other[:1])


def test_flags_override_the_short_run() -> None:
    given = options.parse(["--short", "--only", "Aggregations, load-json", "--events", "7"])
    assert given.rows == ("load-json", "aggregations")
    assert given.options.events == 7
    assert given.options.runs == options.SHORT.runs


def test_only_a_full_run_of_this_checkout_saves_results_by_default() -> None:
    assert options.parse([]).results == options.RESULTS
    assert options.parse(["--short"]).results is None
    assert options.parse(["--beside", "other"]).results is None
    assert options.parse(["--beside", "other", "--results", "here"]).results == Path("here")


def test_every_row_has_a_function_and_one_result_file() -> None:
    assert tuple(run.FUNCTIONS) == options.ROWS
    assert sorted(path.stem for path in options.RESULTS.glob("*.json")) == sorted(options.ROWS)


def test_there_are_few_enough_rows_to_measure_them_all_on_one_commit() -> None:
    assert len(options.ROWS) <= 30, "merge the new measurement into a row, or delete a row"


def test_a_failed_row_is_recorded_and_the_next_one_runs(tmp_path: Path, monkeypatch) -> None:
    def fail(world: object) -> report.Row:
        raise OSError("no space")

    monkeypatch.setitem(run.FUNCTIONS, "lookups", fail)
    monkeypatch.setitem(run.FUNCTIONS, "orders", lambda world: report.Row("orders", "work"))
    monkeypatch.setattr(run.commits, "precompile", lambda checkout: None)
    monkeypatch.setattr(os, "sync", lambda: None)
    monkeypatch.setattr("sys.argv", ["run", "--only=lookups,orders", f"--results={tmp_path}"])
    with pytest.raises(SystemExit, match=r"--only lookups$"):
        run.main()
    assert [one.row.errors for one in page.saved(tmp_path)] == [["OSError: no space"], []]
    assert "## orders: work" in (tmp_path / page.NAME).read_text()


@pytest.mark.slow
def test_earlier_results_do_not_make_the_commit_dirty(tmp_path: Path) -> None:
    (tmp_path / "bench/results").mkdir(parents=True)
    result, prose, code = (tmp_path / one for one in ("bench/results/a.json", "a.md", "bench/a.py"))
    for path in result, prose, code:
        path.write_text("1")
    for command in "init", "add .", "-c user.name=test -c user.email=test commit -m all":
        subprocess.run(["git", *command.split()], cwd=tmp_path, check=True, capture_output=True)
    clean = report.commit(tmp_path)
    assert int(clean, 16)
    result.write_text("2")
    prose.write_text("2")
    assert report.commit(tmp_path) == clean
    code.write_text("2")
    assert report.commit(tmp_path) == f"{clean}-dirty"


def test_events_continue_where_the_file_ends(tmp_path: Path) -> None:
    more = jsonbench.write_more(tmp_path / "more.jsonl", 500, 100, 50).read_bytes()
    assert more == jsonbench.chunk(500, 1, 600, 50)
    last = orjson.loads(jsonbench.chunk(500, 1, 499, 1))
    assert orjson.loads(more.splitlines()[0])["time_us"] > last["time_us"]


def test_rockbench_documents_have_the_published_shape() -> None:
    bodies = rockbench.bodies(200)
    assert bodies == rockbench.bodies(200)
    documents = list(map(orjson.loads, rockbench.stamped(bodies, 150, 100, 77)))
    assert len({document["id"] for document in documents}) == 100
    assert {document["_event_time"] for document in documents} == {77}
    assert 1000 <= np.mean([len(body) for body in bodies]) <= 1300
    for document in documents:
        assert len(_values(document)) == 46


def _values(value: object) -> list[object]:
    if isinstance(value, dict | list):
        inner = value.values() if isinstance(value, dict) else value
        return [leaf for part in inner for leaf in _values(part)]
    return [value]


def test_a_late_batch_counts_from_when_it_was_due() -> None:
    sent: list[int] = []

    def made(first: int, count: int) -> list[bytes]:
        return [b"{}"] * count

    latencies, count = pace.paced(
        lambda documents: sent.append(len(documents)), made, rate=400, seconds=0.2, tick_s=0.01
    )
    assert count == sum(sent) == 80
    assert len(latencies) == 20
    assert min(latencies) >= 0


def test_an_error_of_a_send_ends_the_paced_run() -> None:
    def refuse(documents: object) -> None:
        raise OSError("full")

    with pytest.raises(OSError, match="full"):
        pace.paced(refuse, lambda first, count: [], rate=100, seconds=0.02)


def test_a_saved_row_is_loaded_and_rendered_as_a_table(tmp_path: Path) -> None:
    row = report.Row(
        "aggregations", "five aggregations", notes=["hot"], errors=["a peer | was late"]
    )
    verdicts = [report.at_most("<= 0.5 x chdb", 20.0, 50.0, 0.5)]
    row.compare("mean", "ms", 20.0, {"chdb": 50.0, "duckdb": 1234.5}, verdicts)
    row.compare("load", "", None)
    about = {"alder": "c0ffee", "processor": "a", "cores": 2, "memory_gib": 8}
    report.save(tmp_path, row, about, 12.3)
    page.write(tmp_path)
    (found,) = page.saved(tmp_path)
    assert (found.row, found.seconds, found.machine) == (row, 12, about)
    text = (tmp_path / page.NAME).read_text()
    assert text.index("| aggregations | five aggregations | 1 of 1 |") < text.index(
        "## aggregations: five aggregations"
    )
    assert "| mean | 20 ms | chdb 50<br>duckdb 1,234 | <= 0.5 x chdb | 0.4 | met |" in text
    assert "- Error: a peer | was late" in text
    assert "commit c0ffee, 12 s" in text


def test_the_results_page_matches_the_result_files() -> None:
    assert (options.RESULTS / page.NAME).read_text() == page.page(page.saved(options.RESULTS))


def test_dashboards_are_different_statements_that_the_engine_reads() -> None:
    made = dashboards.statements("bluesky", EVENTS)
    assert len(set(made)) == dashboards.STATEMENTS
    columns = "1 AS time_us, {'collection': '', 'operation': ''} AS \"commit\""
    with duckdb.connect() as connection:
        connection.execute(f"CREATE TABLE bluesky AS SELECT {columns} WHERE false")
        for sql in made:
            connection.execute(f"EXPLAIN {sql}").fetchall()


@pytest.mark.slow
def test_clients_distinguish_results_refusals_and_failures(tmp_path: Path) -> None:
    path = clients.write(tmp_path / "statements.jsonl", ["SELECT 1", "SELECT nothing"])
    with server(tmp_path / "data") as target:
        outcome = clients.closed(target, path, 0.5, 2, 30)
    assert outcome.completed_ms
    assert outcome.failed_ms
    assert not outcome.refused_ms
    assert "nothing" in outcome.messages[0]
    assert outcome.rate == len(outcome.completed_ms) / 0.5


@pytest.mark.slow
def test_callers_count_exactly_the_events_that_they_write(tmp_path: Path) -> None:
    with server(tmp_path / "data") as target, alder.connect(target) as connection:
        connection.create_collection(callers.TABLE)
        threads = callers.Caller(callers.Role.APPEND, target, threads=3)
        with callers.started([threads, callers.Caller(callers.Role.BUFFERED, target)]) as running:
            running.begin(0.3)
            outcomes = running.outcomes()
        end = connection.log_end(callers.TABLE).positions[callers.TABLE]
    assert [one.errors for one in outcomes] == [[], []]
    assert sum(end.offsets.values()) == sum(len(one.latencies_s) + 1 for one in outcomes)


def test_the_scorecard_marks_a_slowdown_but_not_a_busy_moment() -> None:
    ours = {"load": [34.0], "query": [2.0, 9.0, 4.0]}
    theirs = {"load": [14.0], "query": [2.0, 2.0, 4.0]}
    assert format_table(ours, theirs, "abc").splitlines()[2:] == [
        "| load | 34 | 14 | 2.43 | 2.43 to 2.43 | WORSE |",
        "| query | 4 | 2 | 1.00 | 1.00 to 2.75 |  |",
    ]
