"""Container logs: a stream gives the rows of a plain file, whatever is around its lines."""

import json
import random
from dataclasses import replace
from datetime import datetime, timedelta

import pytest
import volume
from log_samples import AT, SAMPLES, TRACES, line
from text_files import LIMITS, by_offset, reader, rows

from alder.catalog.file_blocks import ListedFile
from tailer.sources.files.logs import containers, records, streams
from tailer.sources.files.logs.model import LogFormat
from tailer.sources.files.reader import FileReader
from tailer.sources.files.storage import LocalFile

STAMP = f"{AT}.000000000Z"
UNCAUGHT = [
    ["Traceback (most recent call last):", '  File "@.py", line 1', "    f()", "shop.Empty: no"],
    ['Exception in thread "@" java.lang.Error', "\tat a.B.c(B.java:1)", "Caused by: x", "\t... 2"],
    [
        "panic: @",
        "",
        "goroutine 1 [running]:",
        "main.(*A).b(0x1)",
        "\t/a.go:5",
        "created by main.c",
    ],
    ["TypeError [E_X]: @", "    at f (a.js:1:2) {", "  code: 5", "}", "", "Node.js v20.1.0"],
]
FILES = {
    "zeek": ["#fields\tn\tuid", "#types\tcount\tstring", "5\t@", "6\t@", "#close"],
    "w3c": ["#Version: 1.0", "#Fields: date time sc-status uri", "2026-03-01 08:00:00 200 /@"],
    "slowlog": [
        f"# Time: {AT}.5Z", "# User@Host: a[a] @ h []  Id: 9", "# Query_time: 2.5  Rows_sent: 1",
        "SET timestamp=1772352000;", "SELECT '@',", "2026-03-01 08:00:00 x", "a=1 level=2;",
    ],
    "pairs": ["a=1 b=@", "c=2 message=@"],
    "untagged syslog": ["Mar  1 08:00:00 web1 -- @ --", "  more"],
    "day first": ["01/02/2025 08:00:00 INFO @", "13/02/2025 08:00:00 INFO @"],
    "colours": [f"\x1b[2K{AT} \x1b[38:5:1mERROR\x1b(B\x1b[m @ \x1b[01;31m\x1b[Kred\x1b[m\x1b[K"],
    "plain": ["just @", "  and so on", "", 'a "quote" \\ é'],
    "uncaught": [text for trace in UNCAUGHT for text in ["plain", *trace]],
}  # fmt: skip
NAMES = sorted(SAMPLES.keys() - {"CRI", "Compose"})


def program(name, rng):
    """The lines that a program writes in one format."""
    if name in FILES:
        return [
            text.replace("@", f"id{n}", "Host" not in text)
            for n in range(3)
            for text in FILES[name]
        ]
    lines = []
    for number in range(rng.randrange(3, 7)):
        lines.append(line(name, f"id{number}"))
        lines += rng.choice([[], [], rng.choice(TRACES)]) if number else []
    return lines


def split(text, rng):
    at = rng.randrange(len(text) + 1)
    return rng.choice([[text], [text], [text[:at], text[at:]]])


def cri(stream, text, rng, time=STAMP):
    *firsts, last = split(text, rng) if rng else [text]
    name = ["stdout", "stderr"][stream]
    return [*(f"{time} {name} P {part}" for part in firsts), f"{time} {name} F {last}"]


def docker(stream, text, rng, time=STAMP):
    *firsts, last = split(text, rng) if rng else [text]
    fields = {"stream": ["stdout", "stderr"][stream], "time": time}
    parts = [*firsts, f"{last}\n"]
    return [json.dumps({"log": part} | fields, separators=(",", ":")) for part in parts]


def prefixed(prefix):
    return lambda stream, text, rng: [prefix.replace("#", str(stream)) + text]


# How a line is wrapped, the most streams, the field that names one, and all that the envelope adds.
TIMES = {"timestamp", "container_timestamp", "@timestamp"}
ENVELOPES = {
    "cri": (cri, 2, "stream", {"message", *TIMES}),
    "docker": (docker, 2, "stream", {"log", "time", "container_time", "@timestamp"}),
    "compose": (prefixed("web-#  | "), 4, "container", set()),
    "compose in colour": (prefixed("\x1b[3#mweb_#    |\x1b[0m "), 4, "container", set()),
    "compose with times": (prefixed(f"shop-web-#  | {STAMP} "), 4, "container", TIMES),
    "compose with digits": (prefixed("2fa-#  | "), 4, "container", set()),
    "kubectl with short times": (
        prefixed(f"[pod/a/c#] {AT}.1234567Z "),
        4,
        "container",
        {"pod", *TIMES},
    ),
    "kubectl": (prefixed("[pod/web-#/app] "), 4, "pod", {"container"}),
    "kubectl with times": (prefixed(f"[pod/web/c#] {STAMP} "), 4, "container", {"pod", *TIMES}),
}


def interleaved(wrap, programs, rng):
    """The lines of the log, and the stream and the program's line that begins in each."""
    queues = [
        [(part, None if at else (stream, number)) for number, text in enumerate(lines)
         for at, part in enumerate(wrap(stream, text, rng))]
        for stream, lines in enumerate(programs)
    ]  # fmt: skip
    turns = [queue for queue in queues for _ in queue]
    rng.shuffle(turns)
    return zip(*(queue.pop(0) for queue in turns), strict=True)


def check_streams(envelope, names, rng):
    wrap, _, label, added = ENVELOPES[envelope]
    programs = [program(name, rng) for name in names]
    lines, sources = interleaved(wrap, programs, rng)
    found = by_offset(reader("\n".join(lines), "a.log"))
    expected = {}
    for stream, texts in enumerate(programs):
        # In a file of JSON, other lines would go to quarantine.
        options = {"format": "access"} if names[stream] == "JSON" else {}
        plain = by_offset(reader("\n".join(texts), "a.log", **options))
        expected |= {(stream, number): row for number, row in plain.items()}
    assert {sources[at] for at in found} == expected.keys(), names
    for at, row in found.items():
        own = expected[sources[at]]
        if own.keys() - {"ts", "timestamp"} == {"message"}:
            # A malformed line of a plain file has a null time, and here that of its envelope.
            own = {name: value for name, value in own.items() if value is not None}
        assert {name: row.get(name) for name in own} == own
        assert row.keys() - own.keys() - added == {label}
    labels = {(sources[at][0], row[label]) for at, row in found.items()}
    assert len(labels) == len({name for _, name in labels}) == len(names)
    small = replace(LIMITS, size_bytes_max=rng.randrange(300, 1_500))
    assert by_offset(reader("\n".join(lines), "a.log", small)) == found


@pytest.fixture(autouse=True)
def short_parts(monkeypatch):
    monkeypatch.setattr(containers, "DOCKER_PART_BYTES", 1)


@pytest.mark.parametrize("envelope", ENVELOPES)
@pytest.mark.parametrize("seed", range(volume.cases(2)))
def test_interleaved_streams_give_the_fields_of_plain_files(envelope, seed):
    rng = random.Random(f"{envelope} {seed}")
    check_streams(envelope, rng.choices([*NAMES, *FILES], k=ENVELOPES[envelope][1]), rng)


@pytest.mark.slow
@pytest.mark.parametrize("envelope", ENVELOPES)
def test_every_format_gives_the_same_fields_in_every_envelope(envelope):
    rng, count = random.Random(envelope), ENVELOPES[envelope][1]
    names = rng.sample([*NAMES, *FILES], len(NAMES) + len(FILES))
    for at in range(0, len(names), count):
        check_streams(envelope, names[at : at + count], rng)


@pytest.mark.parametrize("seed", range(volume.cases(6)))
def test_records_at_their_limits_do_not_depend_on_the_batches(seed, monkeypatch):
    rng = random.Random(seed)
    monkeypatch.setattr(records, "RECORD_BYTES_MAX", rng.choice([600, 2_000]))
    monkeypatch.setattr(streams, "HEAD_BYTES", rng.choice([100, 1_000]))
    monkeypatch.setattr(streams, "STREAMS_MAX", 3)
    wrap, count, _, _ = ENVELOPES[rng.choice(["cri", "docker", "compose"])]
    names = rng.choices(["Ruby", "slowlog", "uncaught", "syslog", "w3c"], k=count)
    programs = [program(name, rng) + ["\tat a.B.c"] * rng.choice([0, 30]) for name in names]
    lines = list(next(interleaved(wrap, programs, rng)))
    for _ in range(rng.randrange(4)):
        lines.insert(rng.randrange(len(lines)), rng.choice([f"{AT} INFO own", "", " x", "exited"]))
    whole = by_offset(reader("\n".join(lines), "a.log"))
    small = replace(LIMITS, size_bytes_max=rng.randrange(100, 700))
    assert by_offset(reader("\n".join(lines), "a.log", small)) == whole


def test_overlapping_records_hold_back_a_bounded_number_of_lines(monkeypatch):
    monkeypatch.setattr(records, "RECORD_BYTES_MAX", 2_000)
    monkeypatch.setattr(streams, "HEAD_BYTES", 100)
    turn = ["a-1  | INFO: a", "b-1  |  b", "b-1  | INFO: b", "a-1  |  a"]
    text = "\n".join(["quiet-1  | INFO: once", *turn * 200])
    batches = list(reader(text, limits=replace(LIMITS, size_bytes_max=1_000)).batches(0))
    assert max(batch.end - batch.begin for batch in batches) < 250
    assert "".join(row["message"] for row in rows(text)).count("a") == 400


def test_overlapping_records_end_at_the_same_line_in_any_batches(monkeypatch):
    monkeypatch.setattr(records, "RECORD_BYTES_MAX", 400)
    monkeypatch.setattr(streams, "HEAD_BYTES", 300)
    # The second stream begins just before that line, and waits for more lines to get its format.
    lines = ["a-1  | Error: x", *["a-1  |  at f"] * 29, "b-1  | Error: y"]
    text = "\n".join(lines + ["a-1  |  at f", "b-1  |  at g"] * 20)
    whole = by_offset(reader(text))
    assert list(whole)[:4] == [0, 30, 31, 32]
    assert by_offset(reader(text, limits=replace(LIMITS, size_bytes_max=100))) == whole


def test_a_line_long_after_a_message_is_not_part_of_it():
    start = datetime.fromisoformat(AT)
    texts = {
        0: "INFO: up",
        0.9: "  more",
        1.8: "and more",
        3: "later",
        60: "Error: x",
        60.1: " at f",
    }
    for wrap in (cri, docker):
        times = (f"{start + timedelta(seconds=at):%Y-%m-%dT%H:%M:%S.%fZ}" for at in texts)
        lines = [
            wrap(0, text, None, time)[0] for text, time in zip(texts.values(), times, strict=True)
        ]
        found = [row["message"] for row in rows("\n".join(lines))]
        assert found == ["up\n  more\nand more", "later", "Error: x\n at f"]


def test_the_runtime_keeps_its_text_and_its_time():
    texts = ["2026-03-01 09:00:00 \x1b[31mERROR\x1b[0m no", "\tat a.B", "level=info stream=7"]
    own = {"timestamp": "2026-03-01T09:00:00", "level": "ERROR", "message": "no\n\tat a.B"}
    pairs = {"level": "info", "stream": 7, "container_stream": "stdout"}
    assert rows("\n".join(cri(0, text, None)[0] for text in texts)) == [
        own | {"stream": "stdout", "container_timestamp": STAMP, "@timestamp": STAMP},
        pairs | {"timestamp": STAMP, "message": texts[2]},
    ]
    whole = "2026-03-01 09:00:00 ERROR no\n\tat a.B\n"
    assert rows("\n".join(docker(0, text, None)[0] for text in texts)) == [
        own | {"stream": "stdout", "time": STAMP, "@timestamp": STAMP, "log": whole},
        pairs | {"time": STAMP, "log": f"{texts[2]}\n"},
    ]
    [row] = rows(docker(0, "\n".join(texts[:2]), None)[0])
    assert (row["message"], row["log"]) == (own["message"], whole)


@pytest.mark.parametrize("wrap", [cri, docker])
@pytest.mark.parametrize(
    ("own", "needs_runtime_time"),
    [
        ({"timestamp": "2026-03-01 09:00:00"}, {cri, docker}),
        ({"timestamp": "2026-03-01"}, {cri, docker}),
        ({"time": "2026-03-01 09:00:00"}, {docker}),
        ({"time": 1_500_000_000}, {docker}),
        ({"timestamp": "2026-03-01T09:00:00.5+01:00", "time": 1_772_352_000_000}, ()),
        ({"timestamp": 1_772_352_000, "time": f"{AT}Z"}, ()),
        ({"timestamp": "2026-03-01 09:00:00", "@timestamp": f"{AT}Z"}, ()),
    ],
)
def test_json_without_an_exact_time_gets_that_of_the_runtime(wrap, own, needs_runtime_time):
    [row] = rows(wrap(0, json.dumps(own), None)[0])
    assert row.items() >= own.items()
    assert row.get("@timestamp") == (STAMP if wrap in needs_runtime_time else own.get("@timestamp"))


@pytest.mark.parametrize("name", ["", "web-1  | ", "\x1b[36mweb-1  |\x1b[0m "])
@pytest.mark.parametrize("filler", ["x", "é"])
def test_the_time_that_docker_repeats_in_a_long_line_is_removed(name, filler, monkeypatch):
    monkeypatch.undo()
    document = {"quote": f"{STAMP} a", "text": filler * 40_000}
    data = json.dumps(document, ensure_ascii=False).encode()
    parts = [data[at : at + 16_384] for at in range(0, len(data), 16_384)]
    long_line = b"".join(f"{STAMP} ".encode() + part for part in parts)
    found = by_offset(reader(name.encode() + long_line + f"\n{name}{STAMP} end".encode(), "a.log"))
    assert found[0].items() >= document.items()
    assert found[1]["message"] == "end"


@pytest.mark.parametrize("fractions", [[".123456789", ".12345678", ""], [".123456", ".5", ".123"]])
@pytest.mark.parametrize("name", ["", "[pod/a/b] "])
def test_times_may_lack_their_trailing_zeros(fractions, name):
    times = [f"{AT}{fraction}Z" for fraction in fractions]
    found = rows("\n".join(f'{name}{time} {{"level": "info"}}' for time in times))
    assert [(row["timestamp"], row["level"]) for row in found] == [(one, "info") for one in times]


def test_a_log_that_was_registered_with_fewer_envelopes_keeps_its_records():
    lines = [f"gate-1  | {AT} INFO a", f"2fa-1   | {AT} ERROR b", "2fa-1   | \tat a.B"]
    opened = reader("\n".join(lines), "a.log")
    assert list(by_offset(opened)) == [0, 1]
    assert LogFormat.restored(opened.log.state, opened.log.options) == opened.log
    earlier = LogFormat.restored("compose", opened.log.options)
    assert list(by_offset(replace(opened, log=earlier))) == [0, 1, 2]
    assert earlier.state == "compose"


@pytest.mark.parametrize(
    ("lines", "offsets"),
    [
        (["gate-1  | a"] * 3 + [f"2fa-1   | {AT} ERROR b", "2fa-1   | \tat a.B"], [0, 1, 2, 3]),
        ([f"{STAMP} {AT} ERROR a", f"{AT}.5Z \tat a.B", f"{STAMP} {AT} INFO b"], [0, 2]),
    ],
)
def test_a_log_of_an_earlier_release_keeps_its_records(tmp_path, lines, offsets):
    def offsets_of(file):
        return [offset for batch in files.batches(file, 0) for offset in batch.offsets]

    (path := tmp_path / "a.log").write_text("\n".join(lines))
    files, earlier = FileReader(LIMITS), ListedFile(str(path), LocalFile(str(path)).identity())
    assert offsets_of(earlier) == list(range(len(lines)))
    assert offsets_of(files.detect(earlier)) == offsets


def test_json_after_a_time_is_parsed_in_any_log():
    lines = [f"{STAMP} INFO starting"] * 9 + [f'{STAMP} {{"level": "error"}}']
    assert rows("\n".join(lines))[-1] == {"timestamp": STAMP, "level": "error"}


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ('gate-1  | {"a": 1, "b": 2}\ngate-1  | {"a": 1, "b": 2}\n', "compose"),
        (f"db   | {AT} INFO a\nweb  | b\ndb   | {AT} INFO c\n", "compose"),
        ("Attaching to a-1, b-1\na-1  | x\nb-1  | y\n", "compose"),
        ('[pod/a/b] {"a": 1}\n[pod/a/b] {"a": 2}\n', "kubectl"),
        (f'{STAMP} {{"a": 1, "b": 2}}\n{STAMP} {{"a": 1, "b": 2}}\n', "timestamped"),
        (f"{STAMP} {AT} INFO a\n{STAMP} \tat a.B\n", "timestamped"),
        (f"Defaulted container\n{STAMP} {AT} INFO a\n{STAMP} {AT} INFO b\n", "timestamped"),
        (f"{STAMP} {AT} INFO a {{\n{STAMP} b\n{STAMP} c\n{STAMP} }}\n", "timestamped"),
        (f"{STAMP} up\n{STAMP} Error: x\n{STAMP}     at f (a.js:1:2)\n", "timestamped"),
        (f"{STAMP} INFO a\n{STAMP} INFO b\n{STAMP} {AT} was c\n", "application"),
        (f"{STAMP} INFO a\n{STAMP} [main] WARN b\n", "application"),
        (f"info  | {AT} a\nerror | {AT} b\ninfo  | {AT} c\n", "application"),
        (f"name  | time\nann   | {AT}\nann   | {AT}\n", None),
        (f"{AT}.120Z {{}}\n{AT}.121Z {AT} a\n", "application"),
        (f"07-Apr-2026  | {AT} | 5\n08-Apr-2026  | {AT} | 6\n", None),
        ("order-1 | 5 | tea\norder-2 | 6 | milk\n", None),
        (f"ann  | {AT} | 5\nann  | {AT} | 6\n", None),
    ],
)
def test_prefixes_are_told_from_tables_and_from_the_headers_of_programs(text, name):
    opened = reader(text)
    assert (opened.log.name if hasattr(opened, "log") else None) == name


@pytest.mark.parametrize("trace", UNCAUGHT, ids=["Python", "Java", "Go", "Node.js"])
def test_an_uncaught_exception_is_one_row(trace):
    text = "\n".join(trace)
    found = rows(f'{{"a": 1}}\nplain\n{text}\n{text}\nError: a\nError: b\nplain', format="logfmt")
    assert [row["message"] for row in found[1:]] == [
        "plain", text, text, "Error: a", "Error: b", "plain",
    ]  # fmt: skip
    assert len(rows(text, format="text")) == len(list(filter(None, trace)))
