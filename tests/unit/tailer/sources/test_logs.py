"""Text logs: which files are logs, their fields, and that a file always gives the same records."""

import gzip
import json
import random
from dataclasses import replace
from urllib.parse import quote

import pyarrow as pa
import pytest
from text_files import LIMITS, by_offset, reader, rows

from alder.catalog.file_url import FileUrl, check_options
from alder.catalog.read_options import ReadOptions
from alder.errors import AlderError
from tailer.sources.files.logs import kinds, records

AT, ISO = "2026-03-01 08:00:00,100", "2026-03-01T08:00:00.100"
VISIT = "192.0.2.1 - - [01/Mar/2026:08:00:00 -0130]"
VISITED = {"client": "192.0.2.1", "timestamp": "2026-03-01T08:00:00-01:30"}
SAVED = {"timestamp": ISO, "level": "INFO", "message": "saved"}
SYSLOG = {"timestamp": "2026-03-01T08:00:00", "host": "web1"}
LINES = [
    ("access", rf'{VISIT} "GET /a?b=1 HTTP/2.0" 200 5 "-" "x \"y\", z" 0.2', VISITED | {
        "method": "GET", "path": "/a", "query": "b=1", "protocol": "HTTP/2.0", "status": 200,
        "bytes": 5, "user_agent": r"x \"y\", z", "extra": "0.2"}),
    ("access", rf'shop:443 {VISIT} "\x16\x03" 400 -',
        VISITED | {"host": "shop:443", "request": r"\x16\x03", "status": 400}),
    ("syslog", "<38>Mar  1 08:00:00 web1 sshd[8]: 12",
        SYSLOG | {"facility": "auth", "level": "info", "app": "sshd", "pid": 8, "message": "12"}),
    ("syslog", "Mar  1 08:00:00 web1 -- MARK --", SYSLOG | {"message": "-- MARK --"}),
    ("syslog", f"{ISO}+01:00 web1 kernel: up",
        {"timestamp": f"{ISO}+01:00", "host": "web1", "app": "kernel", "message": "up"}),
    ("syslog", f'<187>1 {ISO}Z web1 shop - M1 [a@1 b="\\] "][c] \ufeffup', {
        "facility": "local7", "level": "err", "timestamp": f"{ISO}Z", "host": "web1", "app": "shop",
        "msgid": "M1", "structured_data": '[a@1 b="\\] "][c]', "message": "up"}),
    ("syslog", "<0>1 - - - - - -", {"facility": "kern", "level": "emerg", "message": ""}),
    ("logfmt", r'a=1 b="2" c=08 d=1e5 e= f=true g="x\n\"y=1" h="C:\dir" i=x=y a=-1.5', {
        "a": -1.5, "b": "2", "c": "08", "d": "1e5", "e": "", "f": True, "g": 'x\n"y=1',
        "h": r"C:\dir", "i": "x=y"}),
    ("cri", f"{ISO}Z stderr P a \n{ISO}Z stderr F b",
        {"timestamp": f"{ISO}Z", "stream": "stderr", "message": "a b"}),
    ("application", f"{AT} INFO a.b: saved", SAVED | {"logger": "a.b"}),
    ("application", f"{AT} - shop - INFO - saved", SAVED | {"logger": "shop"}),
    ("application", f"{AT} | INFO     | saved", SAVED),
    ("application", f"{AT} [INFO] note: saved", SAVED | {"message": "note: saved"}),
    ("application", f"{AT} [main] INFO  Shop - saved",
        SAVED | {"thread": "main", "logger": "Shop"}),
    ("application", f"{ISO}  INFO 7 --- [  main] a.B   : saved",
        SAVED | {"pid": 7, "thread": "main", "logger": "a.B"}),
    ("application", f"[{AT}] [7] [INFO] saved", SAVED | {"pid": 7}),
    ("application", f"{AT} \x1b[1;32mINFO\x1b[0m saved", SAVED),
    ("application", "01-Mar-2026 08:00:00.100 INFO saved", SAVED),
    ("application", "INFO:root:saved", {"level": "INFO", "logger": "root", "message": "saved"}),
    ("application", f"{AT} saved", {"timestamp": ISO, "message": "saved"}),
    ("application", f"{AT} INFO saved\nError: x\n\n\tat a.B\n",
        SAVED | {"message": "saved\nError: x\n\n\tat a.B"}),
    ("text", '[ ok ] "started"', {"message": '[ ok ] "started"'}),
]  # fmt: skip


@pytest.mark.parametrize(("name", "line", "expected"), LINES)
def test_formats_are_detected_and_parsed(name, line, expected):
    opened = reader(f"{line}\n{line}")
    if name == "logfmt":
        expected = expected | {"_repeated": "a=1"}
    assert list(by_offset(opened).values()) == [expected] * 2
    [note] = opened.notes
    assert f"(format={name})" in note


@pytest.mark.parametrize(
    ("name", "text", "kind"),
    [
        ("a.log", "a,b\n1,2\n", "CsvRows"),
        ("a", f"time | level | text\n{ISO} | INFO | a\n{ISO} | INFO | b\n", "CsvRows"),
        ("a", f"{AT},INFO\n{AT},WARN\n", "CsvRows"),
        ("a", f"{ISO} UTC,5\n{ISO} UTC,6\n", "CsvRows"),
        ("a.csv", f"{AT} INFO a\n{AT} INFO b\n", "CsvRows"),
        ("a.log", f'{AT} INFO a\n{{"a": 1}}\n', "LogFile"),
        ("a.jsonl", f'{{"a": 1}}\n{AT} INFO a\n', "JsonLines"),
        ("a", "[1772352000.5, 3]\n[1772352001.5, 4]\n", "JsonLines"),
        ("a", "name, city\nAnn, Oslo\n", "CsvRows"),
        ("a", f"{ISO}\ttea\t5\n{ISO}\tmilk\t6\n", "CsvRows"),
        ("a", f"1\t{AT[:-4]}\t5\n2\t{AT[:-4]}\t6\n", "CsvRows"),
        ("a", f"{ISO}, 1, 5\n{ISO}, 2, 6\n", "CsvRows"),
        ("a.log", f"{ISO}|tea|5\n{ISO}|milk|6\n", "LogFile"),
        ("a", f"{ISO} saved a, b\n{ISO} saved c, d\n", "LogFile"),
        ("a", "user ann logged in, from Oslo\nbob logged out, from Rome\n", "LogFile"),
        ("a", "web-1  | GET /a 200\ndb-1   | ready\n", "LogFile"),
        ("a", "ERROR CODE,HOST\n5,a\n", "CsvRows"),
        ("a", "INFO: a,b\nINFO: c,d\n", "LogFile"),
        ("a", "Q1 2020, Q2 2020\n5, 7\n", "CsvRows"),
        ("a", "a,b\nc,d\ne\nf\n", "LogFile"),
        ("a.jsonl", "damaged\n", "JsonLines"),
        ("a", bytes(range(256)), "JsonLines"),
        ("a.log.1", "one, two\nthree, four\nfive\n", "LogFile"),
    ],
)
def test_tables_and_json_are_not_taken_for_logs(name, text, kind):
    assert type(reader(text, name)).__name__ == kind


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-be", "utf-32", "cp1252"])
def test_rows_do_not_depend_on_how_the_log_was_saved(end, encoding):
    saved = f"{AT} INFO 5 €\n  für\n{AT} INFO saved\n".replace("\n", end).encode(encoding)
    assert rows(saved) == rows(gzip.compress(saved)) == [SAVED | {"message": "5 €\n  für"}, SAVED]


def test_syslog_takes_its_year_from_the_time_of_the_file():
    text = "".join(f"{day} 08:00:00 h a: m\n" for day in ("Dec 31", "Jan  2", "Feb 29", "Feb 30"))
    days = [row["timestamp"][:-9] for row in rows(text, written="2019-01-01")]
    assert days == ["2018-12-31", "2019-01-02", "2016-02-29", "Feb 30"]


def test_other_lines_are_kept_and_counted():
    opened = reader('a=1 b=2\npanic\n{"c": 3}\na=4 b=5\n', types="b:text")
    assert by_offset(opened) == {
        0: {"a": 1, "b": "2"}, 1: {"message": "panic"}, 2: {"c": 3}, 3: {"a": 4, "b": "5"},
    }  # fmt: skip
    assert opened.notes[0].endswith("json: 1; other lines, stored whole in the field message: 1")


def test_a_truncated_log_keeps_its_complete_lines():
    *kept, rest = rows(gzip.compress(f"{AT} INFO saved\n{AT} INFO sa".encode())[:-8])
    assert kept == [SAVED]
    assert "can't be read from here on" in rest.reason


def test_a_pattern_names_the_fields():
    pattern = r"(job|task) [(](?<id>\d+)\)(?: (?P<ms>\d+)ms)? (?P<message>.*)"
    assert rows(
        "hello\njob (07) 12ms 3\nno job (1) x\ntask (8) b", name="a.csv", pattern=pattern
    ) == [
        {"message": "hello"},
        {"id": "07", "ms": 12, "message": "3\nno job (1) x"},
        {"id": 8, "message": "b"},
    ]


def test_a_pattern_does_not_backtrack():
    assert rows("a" * 50_000, pattern="(?P<x>(a+)+)b") == [{"message": "a" * 50_000}]


@pytest.mark.parametrize(
    "pattern",
    [
        "(a)",
        "(?P<a>.)(?P<a>.)",
        "(?P<a>.)(?=b)",
        "a)(?P<b>c",
        r"(?P<a>\C)",
        "(?P<a>.)" + "a" * 5_000,
    ],
    ids=lambda pattern: pattern[:20],
)
def test_invalid_patterns_are_refused(pattern):
    with pytest.raises(AlderError, match="pattern"):
        ReadOptions.parse({"pattern": pattern})


@pytest.mark.parametrize("write", [str, quote])
def test_a_pattern_in_a_url_needs_no_encoding(write):
    pattern = r"(?P<a>\d+)%20&b=/#?skip=1"
    url = f"file:///logs/a?.log?follow=true&pattern={write(pattern)}"
    check_options(url)
    parsed = FileUrl.parse(url)
    assert (parsed.pattern, str(parsed)) == ("file:///logs/a?.log", url)
    assert ReadOptions.parse(parsed.options) == ReadOptions(pattern=pattern, follow=True)


def test_a_record_stops_growing_at_its_limit(monkeypatch):
    monkeypatch.setattr(records, "RECORD_BYTES_MAX", 40)
    found = rows(f"{AT} INFO saved\n a\n b\n c\n")
    assert [row["message"] for row in found] == ["saved\n a", " b", " c"]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["access", "application", "cri", "logfmt", "syslog", "text"])
def test_damaged_logs_give_the_same_valid_documents_however_they_are_read(name, monkeypatch):
    monkeypatch.setattr(records, "RECORD_BYTES_MAX", 120)
    rng = random.Random(name)
    own = [one.encode() for kind, text, _ in LINES if kind == name for one in text.split("\n")]
    noise = [b'"', b"\\", b"\0", b"\xff", b"\n", b"\n ", b"\r", b"=", b"\\ud800", b"x" * 300]
    lines = []
    for line in rng.choices(own, k=60):
        at = rng.randrange(len(line) + 1)
        lines.append(line[:at] + rng.choice([b"", rng.choice(noise)]) + line[at:])
    text, limits = (
        rng.choice([b"\n", b"\r\n"]).join(lines),
        replace(LIMITS, record_size_bytes_max=200),
    )
    whole = by_offset(reader(text, limits=limits, format=name))
    for offset in (0, rng.randrange(30, 60)):
        small = replace(limits, size_bytes_max=rng.randrange(50, 300))
        found = by_offset(reader(text, limits=small, format=name), offset)
        assert found == {at: row for at, row in whole.items() if at >= offset}


def test_plain_access_lines_give_the_documents_of_the_general_pattern():
    rng = random.Random(2)
    parts = [
        [VISIT, "- - é [31/Feb/2026:08:00:00 +0000]"],
        [f' "GET {path} HTTP/1.1"' for path in ("/", "/?", "/?-", "/a?b?c", "*")],
        [" 200 0", " - -", " 200 07"],
        ["", ' "-" "-"', ' "/a" " b c "', ' "" ""'],
        ["", " -", ' "a\\"', "  1"],
    ]
    lines = ["".join(map(rng.choice, parts)) for _ in range(2_000)]
    for row in range(1_000):
        at = rng.randrange(len(lines[row]))
        lines[row] = lines[row][:at] + rng.choice(' "\\\t?-]') + lines[row][at:]
    assert kinds.matches(pa.array(lines), kinds.PLAIN_ACCESS_LINE).sum() > 200
    opened = reader("\n".join(lines), format="access")
    fast = [batch.records for batch in opened.batches(0)]
    general = reader("\n".join(lines), format="access", types="none:text")
    assert fast == [batch.records for batch in general.batches(0)]


def test_any_text_survives_as_a_message_and_as_a_logfmt_value():
    rng = random.Random(1)
    texts = ["|" + "".join(rng.choices('"\\\0\t\x1b\r =aé😀\u2028', k=8)) + "|" for _ in range(200)]
    expected = [{"message": text} for text in texts]
    assert rows("\n".join(texts), format="text") == expected
    assert (
        rows("\n".join(f"message={json.dumps(one)}" for one in texts), format="logfmt") == expected
    )
