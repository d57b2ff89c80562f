"""The logs of applications and containers: each line's time and level, also in mixed files."""

import json
import random
import re
from dataclasses import replace

import pytest
import volume
from text_files import LIMITS, by_offset, reader, rows

from tailer.sources.files.logs import containers, records

DAY, AT = "2026-03-01", "2026-03-01T08:00:00"
SAMPLES = {
    "Apache 2.2": ("[Sun Mar 01 08:00:00 2026] [notice] @", AT, "notice"),
    "Apache 2.4": ("[Sun Mar 01 08:00:00.25 2026] [ssl:warn] [pid 7:tid 9] @", f"{AT}.25", "warn"),
    "Spark": ("26/03/01 08:00:00 INFO storage.BlockManager: @", AT, "INFO"),
    "HDFS": ("260301 080000 35 WARN dfs.DataNode$Receiver: @", AT, "WARN"),
    "Android": ("03-01 08:00:00.250  170  239 W Power: @", f"{AT}.250", "WARNING"),
    "Android, short": ("03-01 08:00:00.250 E/Power( 170): @", f"{AT}.250", "ERROR"),
    "CBS": (f"{DAY} 08:00:00, Info                  CBS    @", AT, "Info"),
    "PostgreSQL": (f"{DAY} 08:00:00.250 CET [40] LOG:  @", f"{AT}.250+01:00", "LOG"),
    "PostgreSQL, user": (f"{DAY} 08:00:00 +03 [40] ann@shop ERROR:  @", f"{AT}+03:00", "ERROR"),
    "PostgreSQL, China": (f"{DAY} 08:00:00 CST [40]: [3-1] HINT:  @", f"{AT} CST", "HINT"),
    "MySQL 8": (f"{AT}.25Z 0 [Warning] [MY-010068] [Server] @", f"{AT}.25Z", "Warning"),
    "MySQL 5.5": ("260301  8:00:00 [Note] @", AT, "Note"),
    "Redis": ("1:M 01 Mar 2026 08:00:00.250 # @", f"{AT}.250", "warning"),
    "klog": ("E0301 08:00:00.250000       1 sync.go:12] @", f"{AT}.250000", "ERROR"),
    "zap": (f"{AT}.250+0100\tINFO\tshop/cart.go:12\t@", f"{AT}.250+01:00", "INFO"),
    "zap, Unix time": ("1.77235200025e+09\tinfo\t@", f"{AT}.250000Z", "info"),
    "Ruby": (f"W, [{AT}.250000 #77]  WARN -- : @", f"{AT}.250000", "WARN"),
    "uvicorn": ('INFO:     192.0.2.1:50 - "GET /@ HTTP/1.1" 200 OK', None, "INFO"),
    "Python": (f"ERROR:root:@ {DAY} 08:00:00", None, "ERROR"),
    "Laravel": (f"[{DAY} 08:00:00] production.ERROR: @", AT, "ERROR"),
    "Elasticsearch": (f"[{AT},250][WARN ][o.e.Node] @", f"{AT}.250", "WARN"),
    "Compose": (f"web-1  | {DAY} 08:00:00 INFO @", AT, "INFO"),
    "level first": (f"[DEBUG] {DAY} 08:00:00 @", AT, "DEBUG"),
    "evening": (f"{DAY} 08:00:00 PM INFO @", f"{DAY}T20:00:00", "INFO"),
    "midnight": ("Mar 1, 2026 12:00:00 AM [info] @", f"{DAY}T00:00:00", "info"),
    "milliseconds": ("20260301-08:00:00:25 @", f"{AT}.025", None),
    "Lambda": (f"{AT}Z\t79b4f56e-95b1\tERROR\t@", f"{AT}Z", "ERROR"),
    "RDS": (f"{DAY} 08:00:00 JST:10.0.0.1(12):ann@shop:[7]:LOG:  @", f"{AT}+09:00", "LOG"),
    "WebLogic": ("<Mar 1, 2026 8:00:00 AM UTC> <Error> <Server> @", f"{AT}Z", "Error"),
    "PHP": ("[01-Mar-2026 08:00:00 America/New_York] PHP @", f"{AT} America/New_York", None),
    "Java": (f"{AT}+01:00[Europe/Berlin] INFO @", f"{AT}+01:00", "INFO"),
    "short offset": (f"{DAY} 8:00:00 a.m. UTC+8 INFO @", f"{AT}+08:00", "INFO"),
    "no zone": (f"{DAY} 08:00:00 -10 degrees @", AT, None),
    "no space": (f"{DAY} 08:00:00[ERROR] @", AT, "ERROR"),
    "year first": ("2025 Mar  1 08:00:00 nexus @", "2025-03-01T08:00:00", None),
    "year last": ("<134>Mar  1 08:00:00 2025 sw1 @", "2025-03-01T08:00:00", "info"),
    "date": ("Sat Mar  1 08:00:00 ICT 2025 @", "2025-03-01T08:00:00+07:00", None),
    "Go": ("2026/03/01 08:00:00 we saw ERROR in @", AT, None),
    "Go, error": ("2026/03/01 08:00:00 error reading @", AT, "error"),
    "proxy": ('192.0.2.1 [01/Mar/2026:08:00:00 +0000] "GET /@"', f"{AT}+00:00", None),
    "access": ('::1 - - [01/Mar/2026:08:00:00 +0000] "GET /@ HTTP/1.1" 200 5', f"{AT}+00:00", None),
    "syslog": ("Mar  1 08:00:00 web1 sshd[8]: @", AT, None),
    "logfmt": (f"timestamp={AT} level=info msg=@ again", AT, "info"),
    "CRI": (f"{AT}Z stdout F @", f"{AT}Z", None),
    "JSON": (f'{{"timestamp": "{AT}", "message": "@"}}', AT, None),
}
TRACES = [
    ["java.io.IOException: @", "\tat a.B.c(B.java:1) @", "Caused by: x at 08:00:00 @", "\t... @"],
    ["Traceback (most recent call last): @", '  File "a.py", line 1 @', "", "KeyError: '@'"],
    ["goroutine 1 [running]: @", "main.main() @", "\t/src/main.go:5 +0x1d @"],
]


def line(name, text):
    """The last @ of a sample stands for its text."""
    return text.join(SAMPLES[name][0].rsplit("@", 1))


@pytest.mark.parametrize("name", SAMPLES)
def test_each_line_gets_its_time_and_level(name):
    found = rows("".join(line(name, f"id{number}") + "\n" for number in range(3)))
    assert [(row.get("timestamp"), row.get("level")) for row in found] == [SAMPLES[name][1:]] * 3
    assert all(f"id{number}" in str(row) for number, row in enumerate(found))


def test_the_parts_of_a_header_become_fields():
    names = ["HDFS", "Android", "PostgreSQL, user", "klog", "zap", "Ruby", "Go, error"]
    found = rows("\n".join(line(name, "up") for name in names))
    assert [dict(list(row.items())[2:]) for row in found] == [
        {"pid": 35, "logger": "dfs.DataNode$Receiver", "message": "up"},
        {"pid": 170, "thread": "239", "logger": "Power", "message": "up"},
        {"pid": 40, "context": "ann@shop", "message": "up"},
        {"pid": 1, "logger": "sync.go:12", "message": "up"},
        {"logger": "shop/cart.go:12", "message": "up"},
        {"pid": 77, "message": "up"},
        {"message": "error reading up"},
    ]


@pytest.mark.parametrize("seed", range(volume.cases(12)))
def test_every_line_of_a_mixed_log_is_in_exactly_one_row(seed):
    rng = random.Random(seed)
    names = [
        name for name in rng.sample(sorted(SAMPLES), rng.choice([2, 5, 20])) if name != "Spark"
    ]
    lines, heads = [], {}
    for name in rng.choices(names, k=40):
        heads[len(lines)] = name
        lines.append(line(name, f"id{len(lines)}x"))
        for text in rng.choice([[], rng.choice(TRACES)]):
            lines.append(text.replace("@", f"id{len(lines)}x"))
    text = "\n".join(lines)
    found = by_offset(reader(text, "a.log"))
    assert re.findall(r"id\d+x", str(list(found.values()))) == re.findall(r"id\d+x", text)
    for number, name in heads.items():
        assert (found[number].get("timestamp"), found[number].get("level")) == SAMPLES[name][1:]
    small = replace(LIMITS, size_bytes_max=rng.randrange(500, 2_000))
    assert by_offset(reader(text, "a.log", small)) == found


@pytest.mark.parametrize("seed", range(volume.cases(4)))
def test_no_word_of_a_damaged_header_is_lost(seed):
    rng = random.Random(seed)
    lines = []
    for name in rng.choices(sorted(SAMPLES.keys() - {"JSON", "logfmt"}), k=2_000):
        words = line(name, "end").split(" ")
        for _ in range(rng.randrange(3)):
            word = rng.choice(
                ["kept", "[kept]", "kept:", "k.kept", "(kept)", "-", "7", "INFO", "é", "10.0.0.7"]
            )
            words.insert(rng.randrange(len(words)), word)
        lines.append(" ".join(words))
    text = "\n".join(lines)
    stored = json.dumps(rows(text, format="application"))
    for word in ("kept", "end", "10.0.0.7"):
        assert stored.count(word) == text.count(word)


def test_only_stack_traces_continue_a_rare_message():
    text = "\n".join([*["plain"] * 30, f"{AT} INFO up", "  indented", "plain"])
    assert [row["message"] for row in rows(text)[30:]] == ["up\n  indented", "plain"]


def test_the_second_line_of_javas_default_format_belongs_to_the_first():
    text = "Mar 01, 2026 8:00:00 AM a.B start\nINFO: up\nINFO: alone\n"
    assert rows(text) == [
        {"timestamp": AT, "message": "a.B start\nINFO: up"},
        {"level": "INFO", "message": "alone"},
    ]


def test_a_chosen_format_stores_the_lines_of_others_whole():
    pairs = line("logfmt", "a")
    assert rows(f"{AT} up\n{pairs}\n", format="application")[1:] == [{"message": pairs}]


@pytest.mark.parametrize(
    ("dates", "options", "first", "is_guess"),
    [
        (["01/02/2025", "13/02/2025"], {}, "2025-02-01", False),
        (["01/02/2025"], {}, "2025-01-02", True),
        (["01.02.2025"], {}, "2025-02-01", True),
        (["01/03/2026"], {}, "2026-03-01", True),
        (["05/01/2026"], {}, "2026-01-05", True),
        (["17/06/09"], {}, "2017-06-09", True),
        (["03/01/26"], {}, "2026-03-01", True),
        (["01/02/2025"], {"dates": "day-first"}, "2025-02-01", False),
        (["03/01/26"], {"dates": "%y/%m/%d"}, "2003-01-26", False),
    ],
)
def test_the_order_of_a_date_is_decided_for_the_file(dates, options, first, is_guess):
    opened = reader("".join(f"{day} 08:00:00 INFO up\n" for day in dates), **options)
    assert by_offset(opened)[0]["timestamp"][:10] == first
    assert any("option dates" in note for note in opened.notes) == is_guess


def cri(stream, text, is_last):
    return f"{AT}Z {stream} {'F' if is_last else 'P'} {text}"


def docker(stream, text, is_last):
    fields = {"log": text + "\n" * is_last, "stream": stream, "time": f"{AT}Z"}
    return json.dumps(fields, separators=(",", ":"))


@pytest.mark.parametrize(("write", "field"), [(cri, "message"), (docker, "log")])
@pytest.mark.parametrize("seed", range(volume.cases(4)))
def test_split_lines_are_joined_within_their_stream(write, field, seed, monkeypatch):
    monkeypatch.setattr(containers, "DOCKER_PART_BYTES", 1)
    rng = random.Random(seed)
    parts = [(rng.choice(["stdout", "stderr"]), f'"{n}\\ ', rng.random() < 0.5) for n in range(60)]
    text, expected, unfinished = "\n".join(write(*part) for part in parts), {}, {}
    for number, (stream, part, is_last) in enumerate(parts):
        first = unfinished.pop(stream, number)
        expected[first] = expected.get(first, "") + part
        unfinished |= {} if is_last else {stream: first}
    small = replace(LIMITS, size_bytes_max=rng.randrange(100, 400))
    found = by_offset(reader(text, limits=small))
    assert {number: row[field].rstrip("\n") for number, row in found.items()} == expected
    monkeypatch.setattr(records, "RECORD_BYTES_MAX", 200)
    cut = by_offset(reader(text))
    assert len(cut) > len(found)
    assert by_offset(reader(text, limits=small)) == cut


def test_a_split_may_fall_inside_a_character_and_a_missing_end_is_marked():
    text = cri("stdout", "a€", False).encode()[:-1] + f"\n{cri('stdout', '', True)}".encode()
    found = rows(text + b"\xacb\n" + f"{cri('stderr', 'c', False)}\n".encode() * 2)
    assert [(row["message"], row.get("partial")) for row in found] == [("a€b", None), ("cc", True)]
    assert len(rows(f"{docker('stdout', 'short', False)}\n" * 2)) == 2


def test_lines_with_delimiters_are_a_log_if_other_lines_lack_them():
    found = rows(f"{AT};INFO;job\n" * 9 + f"{AT},ERROR,job\nTraceback\n")
    assert [row["level"] for row in found] == ["INFO"] * 9 + ["ERROR"]


def test_repeated_keys_do_not_replace_the_header_of_logfmt():
    assert rows(f"time={AT} level=ERROR a=1 level=3 time=12ms a=2") == [
        {"time": AT, "level": "ERROR", "level_2": 3, "time_2": "12ms", "a": 2}
    ]


def test_requests_through_proxies_and_of_users_with_spaces():
    [row] = rows(line("access", "a").replace("::1 - -", "::1, ::2, ::3 - Ann Lee"))
    assert [row[name] for name in ("client", "proxies", "user", "status")] == [
        "::1", "::2, ::3", "Ann Lee", 200,
    ]  # fmt: skip


def test_json_in_a_containers_line_becomes_fields():
    own = '{"message": "a\\nb", "timestamp": 5, "log": {"x": 1.10}}'
    texts = ['{"msg": "é", "a": {"stream": 1}}', own, '{"a": 1,}', '{"a": 1} {"b": 2}']
    outer = {"timestamp": f"{AT}Z", "stream": "stdout"}
    assert rows("\n".join(cri("stdout", text, True) for text in texts)) == [
        outer | {"message": texts[0], "msg": "é", "a": {"stream": 1}},
        {"container_timestamp": f"{AT}Z", "stream": "stdout"} | json.loads(own),
        outer | {"message": texts[2]},
        outer | {"message": texts[3]},
    ]
    outer = {"time": f"{AT}Z", "stream": "stdout"}
    assert rows(
        "\n".join(docker("stdout", text, True) for text in texts[:3]), name="a-json.log"
    ) == [
        outer | {"log": texts[0] + "\n", "msg": "é", "a": {"stream": 1}},
        outer | json.loads(own),
        outer | {"log": texts[2] + "\n"},
    ]


@pytest.mark.parametrize("size", [30, 1_000])
def test_zeeks_tables_have_the_columns_and_types_of_their_headers(size):
    text = (
        "#separator \\x09\n#fields\tts\tid.orig_h\tn\tok\ttags\tports\tuid\n"
        "#types\ttime\taddr\tcount\tbool\tset[string]\tvector[port]\tstring\n"
        "1772352000.000001\t::1\t5\tT\ta\\x2cb,c\t80,443\t007\n-\t-\t-\tF\t(empty)\t-\t(empty)\n"
        "cut\toff\n#close\tx\n#fields\tname\n#types\tstring\n12\n"
    )
    assert rows(text, limits=replace(LIMITS, size_bytes_max=size)) == [
        {"ts": f"{AT}.000001Z", "id.orig_h": "::1", "n": 5, "ok": True, "tags": ["a,b", "c"],
         "ports": [80, 443], "uid": "007"},
        {"ok": False, "tags": [], "uid": ""},
        {"message": "cut\toff"},
        {"name": "12"},
    ]  # fmt: skip
