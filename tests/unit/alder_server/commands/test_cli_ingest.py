"""`alder ingest`: every file format and every kind of damage, in bounded memory."""

import datetime
import gzip
import json
import subprocess
import sys
import tracemalloc
from decimal import Decimal
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet
import pytest
from click.testing import CliRunner, Result
from client_fakes import Model, documents_of
from pyarrow import feather, orc
from waiting import WAIT_S_MAX, eventually

from alder.cli.main import cli
from alder.client import TruncatedDocument
from alder.conversion.documents import DOCUMENT_BYTES_MAX, PREFIX_BYTES
from alder_server.ingest.document_input import DocumentInput

LINES = b"".join(b'{"n": %d, "text": "%s"}\n' % (n, b"x" * (n % 50)) for n in range(20_000))


def run(server: tuple[str, Model], *arguments: str, stdin: bytes | None = None) -> Result:
    command = ["ingest", "--server", server[0], *arguments]
    return CliRunner().invoke(cli, command, input=stdin)


def zstd(data: bytes) -> bytes:
    packed: bytes = pa.compress(data, "zstd", asbytes=True)
    return packed


@pytest.mark.slow
@pytest.mark.parametrize(
    "packed",
    [
        LINES,
        gzip.compress(LINES),
        gzip.compress(LINES[:1000]) + gzip.compress(LINES[1000:]) + b"\0" * 512,
        zstd(LINES),
        zstd(LINES[:1000]) + zstd(LINES[1000:]),
    ],
    ids=["plain", "gzip", "gzip members", "zstd", "zstd frames"],
)
def test_lines_arrive_untouched(
    server: tuple[str, Model], model: Model, tmp_path: Path, packed: bytes
) -> None:
    path = tmp_path / "events.any"
    path.write_bytes(packed)
    result = run(server, "gh", str(path))
    assert result.exit_code == 0, result.output
    assert b"\n".join(model.documents("gh")) + b"\n" == LINES
    assert result.stderr.startswith("20,000 events into gh in ")
    model.records.clear()
    assert run(server, "gh", "-", stdin=packed).exit_code == 0
    assert b"\n".join(model.documents("gh")) + b"\n" == LINES


def test_odd_lines(server: tuple[str, Model], model: Model, tmp_path: Path) -> None:
    path = tmp_path / "odd.jsonl"
    path.write_bytes(b'\xef\xbb\xbf{"a":1}\r\n\r\n  \n[1]\nnot json\n\xff\x00\n{"last": true}')
    assert run(server, "gh", str(path)).exit_code == 0
    assert model.documents("gh") == [
        b'{"a":1}',
        b"[1]",
        b"not json",
        b"\xff\x00",
        b'{"last": true}',
    ]


def test_empty_inputs(server: tuple[str, Model], model: Model, tmp_path: Path) -> None:
    for name, content in (("a", b""), ("b.gz", gzip.compress(b"")), ("c.zst", zstd(b"\n"))):
        path = tmp_path / name
        path.write_bytes(content)
        result = run(server, "gh", str(path), "--wait")
        assert result.exit_code == 0, result.output
        assert result.stderr.startswith("0 events into gh")
    assert model.appends == []


@pytest.mark.parametrize("kind", ["gzip", "zstd"])
def test_a_truncated_file_is_ingested_up_to_the_damage(
    server: tuple[str, Model], model: Model, tmp_path: Path, kind: str
) -> None:
    whole = tmp_path / "whole.jsonl"
    whole.write_bytes(b'{"whole": 1}\n')
    path = tmp_path / "cut"
    packed = gzip.compress(LINES) if kind == "gzip" else zstd(LINES)
    path.write_bytes(packed[: len(packed) // 2])
    result = run(server, "gh", str(path), str(whole))
    assert result.exit_code == 1
    _, notice, damage = result.stderr.splitlines()
    assert damage.startswith(f"alder: {path} can't be read from here on (")
    assert damage.endswith(" (everything before that was ingested)")
    assert f" records of {path} is in quarantine" in notice
    assert notice.startswith("1 of ")
    *lines, last, other = model.documents("gh")
    assert other == b'{"whole": 1}'
    sent = b"\n".join([*lines, last])
    assert LINES.startswith(sent)
    assert len(sent) > len(LINES) // 4


def test_damaged_files(server: tuple[str, Model], model: Model, tmp_path: Path) -> None:
    packed = bytearray(gzip.compress(LINES))
    packed[len(packed) // 2] ^= 0xFF
    (tmp_path / "a.gz").write_bytes(bytes(packed))
    (tmp_path / "b.parquet").write_bytes(b"PAR1 nonsense")
    for name in ("a.gz", "b.parquet"):
        result = run(server, "gh", str(tmp_path / name))
        assert result.exit_code == 1
        assert f"alder: {tmp_path / name} " in result.stderr
        assert "Traceback" not in result.output


def test_a_long_line_keeps_memory_bounded(
    server: tuple[str, Model], model: Model, tmp_path: Path
) -> None:
    size = 64 << 20
    path = tmp_path / "long.jsonl"
    with path.open("wb") as file:
        file.write(b'{"a": 1}\n{"long": "')
        for _ in range(size >> 20):
            file.write(b"x" * (1 << 20))
        file.write(b'"}\n{"a": 2}\n')
    tracemalloc.start()
    try:
        documents = [
            document for batch in DocumentInput(str(path)).batches() for document in batch.documents
        ]
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak_bytes < 3 * DOCUMENT_BYTES_MAX
    prefix = b'{"long": "' + b"x" * (PREFIX_BYTES - 10)
    assert documents == [b'{"a": 1}', TruncatedDocument(prefix, size + 12), b'{"a": 2}']
    assert run(server, "gh", str(path)).exit_code == 0
    sizes = [record.original_size_bytes for record in model.records["gh"]]
    assert sizes == [0, size + 12, 0]


def test_csv_rows_become_documents(server: tuple[str, Model], model: Model, tmp_path: Path) -> None:
    content = 'n,name,when,x y,empty\n1,"a ""b""",2021-01-02,0.5,\n2,,2021-01-03,1,\n'
    (tmp_path / "rows.csv").write_text(content)
    (tmp_path / "rows.csv.gz").write_bytes(gzip.compress(content.encode()))
    (tmp_path / "rows.tsv").write_text("a\tb\n1\tx\n")
    expected = [
        {"n": 1, "name": 'a "b"', "when": "2021-01-02", "x y": 0.5, "empty": None},
        {"n": 2, "name": None, "when": "2021-01-03", "x y": 1.0, "empty": None},
    ]
    for name in ("rows.csv", "rows.csv.gz"):
        model.records.clear()
        result = run(server, "gh", str(tmp_path / name))
        assert result.exit_code == 0, result.output
        assert documents_of(model, "gh") == expected
    model.records.clear()
    run(server, "gh", str(tmp_path / "rows.tsv"))
    assert documents_of(model, "gh") == [{"a": 1, "b": "x"}]


@pytest.mark.slow
def test_csv_types_come_from_the_whole_file(
    server: tuple[str, Model], model: Model, tmp_path: Path
) -> None:
    rows = ["v", *map(str, range(30_000)), "late text"]
    (tmp_path / "late.csv").write_text("\n".join(rows) + "\n")
    assert run(server, "gh", str(tmp_path / "late.csv")).exit_code == 0
    documents = documents_of(model, "gh")
    assert (documents[0], documents[-1], len(documents)) == ({"v": "0"}, {"v": "late text"}, 30_001)


def test_parquet_rows_become_exact_documents(
    server: tuple[str, Model], model: Model, tmp_path: Path
) -> None:
    stamp = datetime.datetime(2021, 2, 3, 4, 5, 6, 7)
    table = pa.table(
        {
            "big": pa.array([2**63 - 1, None]),
            "dec": pa.array([Decimal("12345678901234567890.10"), None], pa.decimal128(38, 2)),
            "stamp": pa.array([stamp, None]),
            "zoned": pa.array([stamp, None], pa.timestamp("us", "UTC")),
            "blob": pa.array([b"\xff", None]),
            "nested": pa.array([{"a": [1, None], "b.c": "x"}, None]),
            "nan": pa.array([float("nan"), 1.5]),
        }
    )
    pyarrow.parquet.write_table(table, tmp_path / "rows.parquet")
    assert run(server, "gh", str(tmp_path / "rows.parquet")).exit_code == 0
    first, second = (json.loads(text, parse_float=Decimal) for text in model.documents("gh"))
    assert first == {
        "big": 2**63 - 1,
        "dec": Decimal("12345678901234567890.10"),
        "stamp": "2021-02-03 04:05:06.000007",
        "zoned": "2021-02-03 04:05:06.000007+00",
        "blob": "\\xFF",
        "nested": {"a": [1, None], "b.c": "x"},
        "nan": "NaN",
    }
    assert second == {**dict.fromkeys(first), "nan": Decimal("1.5")}


def test_wait_polls_until_everything_is_visible(
    server: tuple[str, Model], model: Model, tmp_path: Path
) -> None:
    path = tmp_path / "a.jsonl"
    path.write_bytes(b"{}\n" * 3)
    model.invisible_answers = 2
    result = run(server, "gh", str(path), "--wait")
    assert result.exit_code == 0, result.output
    assert len(model.queries) == 3
    assert all(
        query.min_positions[0].positions.positions[0].next_offset == 3 for query in model.queries
    )
    assert "visible after" in result.stderr


def test_wait_gives_its_query_all_the_time(
    server: tuple[str, Model], model: Model, tmp_path: Path
) -> None:
    """The server logs each query that runs into its deadline, even if the ingest succeeds."""
    path = tmp_path / "a.jsonl"
    path.write_bytes(b"{}\n")
    assert run(server, "gh", str(path), "--wait", "--timeout", "1000").exit_code == 0
    (timeout_s,) = model.timeouts_s
    assert timeout_s > 900


def test_wait_gives_up(server: tuple[str, Model], model: Model, tmp_path: Path) -> None:
    path = tmp_path / "a.jsonl"
    path.write_bytes(b"{}\n")
    model.invisible_answers = 10**9
    result = run(server, "gh", str(path), "--wait", "--timeout", "0.05")
    assert result.exit_code == 1
    assert (
        "alder: the events are stored, but 5 of them are not visible after 0.05 s" in result.stderr
    )


def test_the_collection_must_exist_or_be_created(
    server: tuple[str, Model], model: Model, tmp_path: Path
) -> None:
    path = tmp_path / "a.jsonl"
    path.write_bytes(b"{}\n")
    result = run(server, "ghx", str(path))
    assert result.exit_code == 1
    assert result.stderr == (
        "alder: there is no collection ghx (did you mean gh?); create it first, or add --create\n"
    )
    assert run(server, "new", str(path), "--create").exit_code == 0
    assert run(server, "new", str(path), "--create").exit_code == 0
    assert len(model.documents("new")) == 2


def test_wrong_files(server: tuple[str, Model], model: Model, tmp_path: Path) -> None:
    missing = run(server, "gh", str(tmp_path / "none.jsonl"))
    assert missing.exit_code == 1
    assert missing.stderr == f"alder: {tmp_path / 'none.jsonl'}: No such file or directory\n"
    folder = run(server, "gh", str(tmp_path))
    assert folder.stderr == f"alder: {tmp_path} is a directory; list the files in it instead\n"
    assert run(server, "gh").exit_code == 2
    assert model.appends == []


@pytest.mark.slow
def test_an_error_says_how_much_was_stored(
    server: tuple[str, Model], model: Model, tmp_path: Path
) -> None:
    path = tmp_path / "big.jsonl"
    path.write_bytes(LINES * 10)
    model.append_error_after = 15
    result = run(server, "gh", str(path))
    assert result.exit_code == 1
    stored, _, rest = result.stderr.rpartition("(")[2].partition(" events were stored so far")
    assert rest.endswith(f"of {path}; run the same command again to resume)\n")
    assert 0 < int(stored.replace(",", "")) <= len(model.documents("gh"))
    assert result.stderr.startswith("alder: the disk is full; make room (")


@pytest.mark.slow
def test_lines_from_a_live_pipe_are_sent_at_once(server: tuple[str, Model], model: Model) -> None:
    command = [sys.executable, "-m", "alder.cli.main", "ingest", "gh", "-", "--server", server[0]]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stdin is not None
        process.stdin.write(b'{"first": 1}\n{"half')
        process.stdin.flush()
        eventually(lambda: model.documents("gh"), "the first event")
        assert model.documents("gh") == [b'{"first": 1}']
        process.stdin.write(b'": 2}\n')
        _, errors = process.communicate(timeout=WAIT_S_MAX)
        assert process.returncode == 0, errors
    assert model.documents("gh") == [b'{"first": 1}', b'{"half": 2}']


@pytest.mark.parametrize("name", ["rows.parquet", "rows.arrow", "rows.orc", "rows.feather"])
def test_every_table_can_be_ingested(
    server: tuple[str, Model], model: Model, tmp_path: Path, name: str
) -> None:
    table = pa.table({"n": [1, 2], "text": ["a", None]})
    path = tmp_path / name
    if name.endswith("parquet"):
        pyarrow.parquet.write_table(table, path)
    elif name.endswith("orc"):
        orc.write_table(table, path)
    else:
        feather.write_feather(table, str(path))
    for arguments, stdin in (([str(path)], None), (["-"], path.read_bytes())):
        model.records.clear()
        result = run(server, "gh", *arguments, stdin=stdin)
        assert result.exit_code == 0, result.output
        assert documents_of(model, "gh") == table.to_pylist()


def test_a_dry_run_shows_what_would_be_read_and_needs_no_server(tmp_path: Path) -> None:
    (tmp_path / "a.txt").write_text("n;day;none\n1;2024-01-02;\n2;2024-01-03;\n")
    (tmp_path / "b.json").write_text('[{"n": 1, "o": {"x": "y"}},\n {"n": 2.5}]')
    (tmp_path / "c.jsonl").write_text("")
    nowhere = ("127.0.0.1:1", Model())
    result = run(nowhere, "gh", *map(str, sorted(tmp_path.iterdir())), "--dry-run")
    assert result.exit_code == 0, result.output
    lines = [" ".join(line.split()) for line in result.stdout.splitlines()]
    assert lines == [
        f"{tmp_path / 'a.txt'}:",
        "column type",
        "n BIGINT",
        "day DATE",
        "none no values",
        "",
        "The first documents:",
        '{"n":1,"day":"2024-01-02","none":null}',
        '{"n":2,"day":"2024-01-03","none":null}',
        f"{tmp_path / 'b.json'}:",
        "column type",
        "n DOUBLE",
        "o.x VARCHAR",
        "",
        "The first documents:",
        '{"n": 1, "o": {"x": "y"}}',
        '{"n": 2.5}',
        f"{tmp_path / 'c.jsonl'} has no documents",
    ]


def test_a_dry_run_says_what_would_be_refused(tmp_path: Path) -> None:
    nowhere = ("127.0.0.1:1", Model())
    path = tmp_path / "a.jsonl"
    path.write_text('{"a": 1}\nno json\n')
    result = run(nowhere, "gh", str(path), "--dry-run")
    assert result.exit_code == 0
    assert "Rejected among the first 2 records: 1; " in result.stdout.splitlines()[-1]
    path = tmp_path / "b.xlsx"
    path.write_bytes(b"PK")
    result = run(nowhere, "gh", str(path), "--dry-run")
    assert result.exit_code == 1
    assert result.stderr.startswith(f"alder: {path} can't be read: it is no whole spreadsheet")


def test_an_ambiguous_file_is_refused_until_an_earlier_one_settles_it(
    server: tuple[str, Model], model: Model, tmp_path: Path
) -> None:
    march, february = tmp_path / "march.csv", tmp_path / "february.csv"
    march.write_text("n,day\n3,02/03/2026\n")
    february.write_text("n,day\n2,25/02/2026\n")
    refused = run(server, "gh", str(march), str(february))
    assert refused.exit_code == 1
    assert "use the option dates=day-first or dates=month-first" in refused.stderr
    assert run(server, "gh", str(march)).exit_code == 0
    assert [row["day"] for row in documents_of(model, "gh")] == ["2026-02-25", "2026-03-02"]


def test_flags_say_how_a_file_is_read(
    server: tuple[str, Model], model: Model, tmp_path: Path
) -> None:
    path = tmp_path / "a.csv"
    path.write_text("a,b;c\n1,2;3\n")
    assert run(server, "gh", str(path), "--delimiter", "semicolon").exit_code == 0
    assert [list(row) for row in documents_of(model, "gh")] == [["a,b", "c"]]
    for wrong in (["--type", "a"], ["--type", "a=b"], ["--format", "doc"]):
        assert run(server, "gh", str(path), *wrong).exit_code == 2
    refused = run(server, "gh", str(path), "--delimiter", "xy")
    assert refused.exit_code == 1
    assert "delimiter=xy" in refused.stderr
