"""The logs of applications and containers: each line's time and level, also in mixed files."""

import itertools
import json
import random
import re
from dataclasses import replace

import pyarrow as pa
import pytest
import volume
from log_samples import AT, DAY, SAMPLES, TRACES, line
from text_files import LIMITS, by_offset, reader, rows

from tailer.sources.files.logs import application, containers, records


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
    for name in rng.choices(sorted(SAMPLES.keys() - {"JSON", "logfmt", "logfmt, digit"}), k=2_000):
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


def test_the_usual_times_give_the_documents_of_the_general_pattern(monkeypatch):
    parts = [
        ["", "["], [AT, f"{DAY} 08:00:00,5", "9999-99-99 99:99:99"], ["", "Z", "-10:00", "+0100"],
        [" ", "\t", "] ", "]", "  ", " | "], ["INFO", "[Asia/Tokyo]", "- a - WARN", "[7]", "FINE"],
        ["", " up", f" {AT} PM"],
    ]  # fmt: skip
    text = "\n".join(map("".join, itertools.product(*parts)))
    assert application.matches(pa.array(text.split("\n")), application._USUAL_LINE).all()
    usual = rows(text, format="application")
    monkeypatch.setattr(application, "_USUAL_LINE", "^$")
    assert rows(text, format="application") == usual


def test_only_stack_traces_continue_a_rare_message():
    text = "\n".join([*["plain"] * 30, f"{AT} INFO up", "  indented", "plain"])
    assert [row["message"] for row in rows(text)[30:]] == ["up\n  indented", "plain"]


def test_the_second_line_of_javas_default_format_belongs_to_the_first():
    text = "Mar 01, 2026 8:00:00 AM a.B start\nINFO: up\nINFO: alone\n"
    assert rows(text) == [
        {"timestamp": AT, "level": "INFO", "message": "a.B start\nINFO: up"},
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
    if field == "message":  # As in a plain file, the last space is left out.
        expected = {number: whole.rstrip() for number, whole in expected.items()}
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
        {"time": AT, "level": "ERROR", "level_2": 3, "time_2": "12ms", "a": 2, "_repeated": "a=1"}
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
        {"message": "cut\toff", "ts": None},
        {"name": "12"},
    ]  # fmt: skip


@pytest.mark.parametrize("size", [30, 1_000])
def test_w3c_logs_have_the_columns_of_their_headers(size):
    text = (
        "#Software: a server\r\n#Fields: date time cs-uri-query cs(Referer) sc-status\r\n"
        '2026-03-01 08:00:00 7 - 200\r\n2026-03-01 08:00:00 a\'b "c ""d"" e" -\r\ncut off\r\n'
        "#Fields: time-taken x-edge\r\n0.25\ta b\r\n"
    )
    time = {"timestamp": f"{AT}Z", "date": "2026-03-01", "time": "08:00:00"}
    assert rows(text, limits=replace(LIMITS, size_bytes_max=size)) == [
        time | {"cs-uri-query": "7", "sc-status": 200},
        time | {"cs-uri-query": "a'b", "cs(Referer)": 'c "d" e'},
        {"message": "cut off", "timestamp": None},
        {"time-taken": 0.25, "x-edge": "a b"},
    ]


@pytest.mark.parametrize("size", [30, 1_000])
def test_a_slow_query_is_one_row_with_its_measures(size):
    banner = ["/usr/sbin/mysqld, Version: 8.4.0 (GPL). started with:", "Tcp port: 3306  Unix s"]
    statement = f"SELECT 1,\n\n'{AT} x',\n# why\nlevel=2 a=1;"
    lines = [
        f"# Time: {AT}.25Z", "# User@Host: app[app] @  [10.0.0.7]  Id:     9",
        "# Query_time: 2.500000  Lock_time: 0.000100 Rows_sent: 1", "use shop;",
        "SET timestamp=1772351997;", statement, *banner,
        "# Time: 260301  9:00:00", "# User@Host: [root] @ localhost []",
        "# Thread_id: 8  Schema:   QC_hit: No  Last:", "#", "# explain: id\ttable", "#",
        "SET insert_id=5,timestamp=1772352000;", "DO 1;",
        "# User@Host: a[a] @ h []", "# administrator command: Quit;", "# Time: 260301  9:00:01",
    ]  # fmt: skip
    assert rows("\n".join(lines), limits=replace(LIMITS, size_bytes_max=size)) == [
        {"timestamp": f"{AT}.25Z", "user": "app", "ip": "10.0.0.7", "id": 9,
         "message": f"use shop;\n{statement}",
         "query_time": 2.5, "lock_time": 0.0001, "rows_sent": 1},
        *({"message": text, "timestamp": None} for text in banner),
        {"timestamp": f"{AT}.000000Z", "user": "root", "host": "localhost", "message": "DO 1;",
         "thread_id": 8, "qc_hit": "No", "comments": "# explain: id\ttable"},
        {"user": "a", "host": "h", "message": "# administrator command: Quit;"},
        {"message": lines[-1], "timestamp": None},
    ]  # fmt: skip


@pytest.mark.parametrize("space", [" ", "\u202f"])
def test_java_has_its_level_on_the_second_line(space):
    header = f"Mar 01, 2026 1:00:00{space}PM a.Shop main"
    found = rows(f"{header}\nINFO: up\n{header}\nSEVERE: down\n\tat a.B\n")
    assert [(one["timestamp"], one["level"], one["message"]) for one in found] == [
        ("2026-03-01T13:00:00", "INFO", "a.Shop main\nINFO: up"),
        ("2026-03-01T13:00:00", "SEVERE", "a.Shop main\nSEVERE: down\n\tat a.B"),
    ]


def test_logfmt_keeps_the_values_of_repeated_keys():
    text = 'level=info user=al user="b o" user=cy\nlevel=info user=di\nmsg=a msg=b msg=c\n'
    assert rows(text) == [
        {"level": "info", "user": "cy", "_repeated": 'user=al user="b o"'},
        {"level": "info", "user": "di"},
        {"msg": "a", "msg_2": "c", "_repeated": "msg=b"},
    ]


@pytest.mark.parametrize("end", ['msg="x', 'msg="a"b', 'msg="'])
def test_a_logfmt_line_with_an_unfinished_quote_stays_text(end):
    line = f"level=info user=al {end}"
    assert rows(f"level=info msg=ok\nlevel=info msg=ok\n{line}\n")[2] == {"message": line}
