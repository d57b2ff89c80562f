"""`search` with date math, wildcards, addresses and the other habits of Kibana's users."""

import ipaddress
import operator
import random
import re
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import pyarrow as pa
import pytest
import volume
from listening_server import ListeningServer, listening
from waiting import eventually

import alder
from alder import Error
from alder.client import Connection
from alder.errors import Reason
from alder_server.serve.standalone import StandaloneSettings
from leaf.settings import LeafSettings

VALUES = [
    *["web-1", "web-1-canary", "webhook-2", "WEB-10", "/api/orders", "/api/users/7/orders"],
    *["/apidocs", "/static/api.js", "ann@example.com", "ann@example.com.evil.io", "10.1.2.3"],
    *["10.12.0.9", "192.168.10.1", "10.0.0.0/8", "0.0.0.0/0", "2001:db8::1", "2001:db9::"],
    *["GET /api/x?id=1 from 10.1.9.9:443.", "java.lang.NullPointerException: a, b", "v=200"],
]
WIDE = {f"k{n}": "x" for n in range(70)}
SHAPES = {
    "plain": lambda value: value,
    "listed": lambda value: ["other", value],
    "objects": lambda value: [{"k": value}],
    "mixed": lambda value: {"k": value} if len(str(value)) % 2 else value,
    "wide": lambda value: {"k": value, **WIDE},
}
MOMENTS = [
    datetime.fromisoformat(one).replace(tzinfo=UTC)
    for one in [
        "2024-01-31T00:00",
        "2024-02-29T23:59:59.999",
        "2024-03-01T00:00",
        "2025-03-01T15:00",
    ]
]


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ListeningServer]:
    settings = StandaloneSettings(leaf=LeafSettings(seal_rows=300))
    with listening(tmp_path_factory.mktemp("meanings"), http=False, settings=settings) as server:
        yield server


@pytest.fixture(scope="module")
def who(server: ListeningServer) -> Iterator[Connection]:
    with server.connect() as who:
        for name, shape in SHAPES.items():
            load(who, name, [{"id": n, "v": shape(one)} for n, one in enumerate(VALUES)])
        times = [
            {
                "id": n,
                "text": one.isoformat(),
                "ms": round(one.timestamp() * 1000),
                "seconds": one.timestamp(),
                "items": [{"at": one.isoformat()}],
            }
            for n, one in enumerate(MOMENTS)
        ]
        load(who, "times", times, time_path="text")
        yield who


def load(who: Connection, name: str, documents: list, **options: str) -> None:
    who.create_collection(name, shards=1, log_partitions=1, **options)
    append(who, name, documents)


def append(who: Connection, name: str, documents: list) -> None:
    token = who.append(name, documents)
    who.execute(f"SELECT count(*) FROM {name}", min_positions=token).fetchall()


def ids(who: Connection, text: str, table: str) -> list[int]:
    cursor = who.execute(f"SELECT id FROM {table} WHERE search($1) ORDER BY id", [text])
    return [one for (one,) in cursor.fetchall()]


def assert_refused(who: Connection, text: str, table: str, words: str) -> None:
    with pytest.raises(Error, match=re.escape(words)):
        ids(who, text, table)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("web-*", [0, 1, 3]),
        ("web-?", [0]),
        ("w?b", [0, 1, 3]),
        ("/api/*", [4, 5, 17]),
        ("/api/*/orders", [5]),
        ("*.js", [7]),
        ("*@example.com", [8]),
        ("*exception", [18]),
        ("10.1.*", [10, 17]),
        ("10.1*", [10, 11, 17]),
        ("10.1.0.0/16", [10, 17]),
        ("10.0.0.0/8", [10, 11, 13, 17]),
        ('"2001:db8::/32"', [15]),
        ("/web-[0-9]+/", [0, 3]),
        ("/null.*(error|exception)/", [18]),
        ("/(z|q)*/", []),
        ("/apid?ocs/", [6]),
    ],
)
@pytest.mark.parametrize("table", SHAPES)
def test_patterns_and_networks_in_values_of_any_shape(who, table, text, expected) -> None:
    assert ids(who, f"v:{text}", table) == expected
    assert ids(who, f"NOT {text}", table) == sorted({*range(len(VALUES))} - {*expected})


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("v:[10.1.0.0 TO 10.2.0.0]", [10]),
        ("v >= 10.2.0.0", [11, 12]),
        ("v:>2001:db8::1", [16]),
        ('v:"2001:0DB8:0:0::1"', [15]),
        ('"0.0.0.0/0"', [14]),
        ("v.keyword:web-1", [0]),
        ("v.keyword:WEB*", [3]),
        ("v.keyword:/web-./", [0]),
        ("v=web-1", [0]),
        ("v=web-*", [0, 1]),
        ("v=200", [19]),
        ("id=7 OR id = 8 OR nothing=1", [7, 8]),
        ("id:?9 OR id:/1[01]/", [10, 11, 19]),
        ("_exists_:v id:<1", [0]),
    ],
)
@pytest.mark.parametrize("table", SHAPES)
def test_whole_values(who: Connection, table: str, text: str, expected: list[int]) -> None:
    assert ids(who, text, table) == expected


def test_a_field_may_be_named_keyword(who: Connection) -> None:
    load(who, "named", [{"id": 1, "q": {"keyword": "Red shoes", "colour": "blue"}}])
    assert ids(who, "q.keyword:red -q.keyword:blue", "named") == [1]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (">=2024-01-31||+1M/d", [1, 2, 3]),
        (">2024-01-31||+1M/d", [2, 3]),
        ("<=2024-02-01||/M", [0, 1]),
        ("<2024-02-15||/M", [0]),
        ("2024-06-01||/y", [0, 1, 2]),
        ("2024-02-26||/w", [1, 2]),
        ("[2024-03-01||+1y/h TO now/d]", [3]),
        (">now-1999y", [0, 1, 2, 3]),
        ("now/d", []),
        ("2024-02-29", [1]),
        ("2024-02", [1]),
        ("2024-02-29T23", [1]),
        ("2024-02-29T23:00:00Z||+1h", [2]),
        ("2025-03-02T00:00:00+09:00", [3]),
    ],
)
@pytest.mark.parametrize("field", ["_time", "text", "ms", "seconds", "items.at"])
def test_date_math_on_times_in_any_form(who, field: str, text: str, expected: list[int]) -> None:
    assert ids(who, f"{field}:{text}", "times") == expected


@pytest.mark.parametrize("zeros", ["", ".0", "000", "000000", "000000000"])
@pytest.mark.parametrize("field", ["_time", "text", "items.at"])
def test_numbers_since_1970(who: Connection, field: str, zeros: str) -> None:
    number = f"{MOMENTS[2].timestamp():.0f}{zeros}"
    assert ids(who, f"{field}:{number}", "times") == [2]
    assert ids(who, f"{field}:{{{number} TO now]", "times") == [3]


def test_rounding_is_local_to_the_time_zone(server: ListeningServer, who: Connection) -> None:
    yesterday = datetime.now(UTC) - timedelta(hours=50)
    load(who, "recent", [{"id": 1, "at": yesterday.isoformat()}], time_path="at")
    with server.connect() as own:
        own.execute("SET TimeZone = 'Asia/Tokyo'")
        for field in "_time", "text", "ms":
            assert ids(own, f"{field}:2024-03-01||/M", "times") == [1, 2]
            assert ids(own, f"{field}:2024-03-01 -{field}:2024-02-29", "times") == [1, 2]
            assert ids(own, f"{field}:>=2025-03-01T15:00:00Z||/d", "times") == [3]
        assert ids(own, "at:<now/d at:>=now-3d/d _time:<=now/d -_time:>now/d", "recent") == [1]


def test_an_hour_that_the_clocks_repeat(server: ListeningServer, who: Connection) -> None:
    hours = [{"id": n, "at": f"2026-10-25T0{n}:30:00Z"} for n in range(3)]
    load(who, "repeated", hours, time_path="at")
    with server.connect() as own:
        own.execute("SET TimeZone = 'Europe/Berlin'")
        for one in hours:
            assert ids(own, f"_time:{one['at']}||/h", "repeated") == [one["id"]]


def test_substrings_ignore_the_case_of_a_final_sigma(who: Connection) -> None:
    load(who, "greek", [{"id": 0, "v": "ΟΔΟΣ"}, {"id": 1, "v": "οδος"}])
    assert ids(who, "v:*ΔΟΣ* v:*δος* v:?δος", "greek") == [0, 1]


def test_fields_beyond_the_column_limit(who: Connection) -> None:
    load(who, "crowded", [{"id": 0, "a": "text"}])
    for half in "kl":
        append(who, "crowded", [{"pad": {f"{half}{n}": 1 for n in range(2100)}}])
    append(
        who, "crowded", [{"id": 1, "a": {"b": "c"}, "late": "v", "li": [{"s": "v"}], "d.k": "v"}]
    )
    assert ids(who, "late.keyword:v li.s:v d.k:v late=v", "crowded") == [1]
    assert_refused(who, "id:* -typo:v", "crowded", "if the name is misspelled")
    assert ids(who, "id:* -_doc.late:v", "crowded") == [0]
    assert_refused(who, "v", "(SELECT * EXCLUDE (a, pad) FROM crowded)", "* leaves them out")
    assert ids(who, "v", "(SELECT id, late FROM crowded)") == [1]
    assert ids(who, "v", "(SELECT id, _doc.late FROM crowded)") == [1]
    with pytest.raises(alder.Error, match="another type"):
        who.execute("SELECT id FROM crowded WHERE a IS NULL").fetchall()


def test_generated_addresses(who: Connection) -> None:
    rng = random.Random(1)

    def address(size: int):
        return ipaddress.ip_address(bytes(rng.choices([0, 0, 0, 9, 10, 128, 255], k=size)))

    known = [address(size) for size in (4, 16) * 200]
    spelled = [rng.choice([str(one), one.exploded.upper()]) for one in known]
    load(who, "addresses", [{"id": n, "ip": one} for n, one in enumerate(spelled)])
    for _ in range(volume.size(10, 300)):
        bound = rng.choice(known)
        network = ipaddress.ip_network((bound, rng.randrange(bound.max_prefixlen + 1)), False)
        same = [(n, one) for n, one in enumerate(known) if one.version == bound.version]
        assert ids(who, f'ip:"{network}"', "addresses") == [n for n, a in same if a in network]
        assert ids(who, f'ip:<"{bound}"', "addresses") == [n for n, a in same if a < bound]


@pytest.mark.parametrize(("digits", "scale"), [(20, 2), (38, 18), (38, 0), (4, 2), (38, 38)])
def test_decimals_are_compared_exactly(who: Connection, digits: int, scale: int) -> None:
    name, middle, end = f"decimals_{digits}_{scale}", 10 ** (digits - 1), 10**digits - 1
    known = [Decimal(f"{n}e-{scale}") for n in (0, -1, middle, middle + 1, end, -end)]
    values = pa.array(known, pa.decimal128(digits, scale))
    load(who, name, pa.table({"id": range(len(known)), "d": values}))
    between = [f"{n}e-{scale + 1}" for n in (-5, middle * 10 + 4, middle * 10 + 6, end * 10 + 1)]
    signs = {"=": operator.eq, ">": operator.gt, ">=": operator.ge, "<": operator.lt}
    for text in *(f"{one:f}" for one in known), *between, "1e300", "-1e300", "1e-300":
        for sign, holds in {**signs, "<=": operator.le}.items():
            expected = [n for n, one in enumerate(known) if holds(one, Decimal(text))]
            assert ids(who, f"d:{sign}{text}", name) == expected, (sign, text)


def test_an_unknown_field_is_an_error_only_where_it_must_match(who: Connection) -> None:
    assert_refused(who, "id:1 OR severity:error", "plain", "no column severity")
    assert_refused(who, "id:<2 -severity:*", "plain", "no column severity")
    for text in "id:1 severity:error", "severity = error", "severity.keyword:a":
        with pytest.raises(alder.Error) as caught:
            ids(who, text, "plain")
        assert caught.value.reason is Reason.UNKNOWN_COLUMN


@pytest.mark.parametrize("statement", ["DELETE FROM {}", "ERASE FROM {}", "UPDATE {} SET n = 1"])
def test_a_misspelled_field_changes_nothing(who: Connection, statement: str) -> None:
    name = f"kept_{statement[0].lower()}"
    load(who, name, [{"id": 1, "keep": True, "n": 0}], key_path="id")
    with pytest.raises(alder.Error, match="no column kep"):
        who.execute(f"{statement.format(name)} WHERE search('-kep:true')").fetchall()
    assert ids(who, "n:0", name) == [1]


def test_a_cached_plan_sees_a_field_that_arrives_later(who: Connection) -> None:
    load(who, "late", [{"id": 1}])
    assert_refused(who, "-secret:true", "late", "no column secret")
    assert ids(who, "a=b", "late") == []
    append(who, "late", [{"id": 2, "secret": True}, {"id": 3, "a": "b"}])
    assert ids(who, "-secret:true", "late") == [1, 3]
    assert ids(who, "a=b", "late") == [3]


@pytest.mark.parametrize("kind", ["VIEW", "QUERY"])
def test_a_definition_can_not_name_an_unknown_field(who: Connection, kind: str) -> None:
    with pytest.raises(alder.Error, match="no column secret"):
        who.execute(f"CREATE {kind} public AS SELECT id FROM plain WHERE search('-secret:true')")
    who.execute(f"CREATE {kind} a{kind} AS FROM plain WHERE search('v.keyword:web-1 OR no=1')")
    read = "FROM" if kind == "VIEW" else "EXECUTE"
    assert who.execute(f"{read} a{kind}").fetchall() == [(0, "web-1")]


def test_values_after_one_field_get_a_hint(who: Connection) -> None:
    assert_refused(who, "id: 10 11", "plain", "id:(10 OR 11)")
    assert ids(who, "id:10 AND 10", "plain") == [10]


@pytest.mark.parametrize(
    ("table", "text", "words"),
    [
        ("plain", "v:10.0.0.0/33", "not a valid network"),
        ("wide", "10.0.0.256/8", "not a valid network"),
        ("plain", 'v:"2001:db8::/129"', "not a valid network"),
        ("plain", 'v:[10.0.0.0 TO "2001:db8::"]', "IPv4 and an IPv6"),
        ("plain", "v:[255.0.0.0 TO 255.0.0.256]", "not a valid address"),
        ("times", "text:>2026-10-32", "not a valid time"),
        ("times", "items.at:>2026-02-01T25:00", "not a valid time"),
        ("times", "_time:>2026-10-32", "no value of a type"),
    ],
)
def test_an_invalid_network_or_bound_is_refused(who, table, text, words) -> None:
    assert_refused(who, text, table, words)
    assert ids(who, "text:=2026-10-32", "times") == []


def test_a_pattern_reads_only_the_rows_with_its_words(who: Connection) -> None:
    paths = [{"id": n, "path": f"/{'api' if n % 100 else 'admin'}/{n}"} for n in range(3000)]
    load(who, "paths", paths)
    eventually(lambda: not any(one.tail_rows for one in who.status().shards("paths")), "sealing")
    cursor = who.execute("SELECT path FROM paths WHERE search('path:/admin/*')")
    assert len(cursor.fetchall()) == 30 == cursor.trailer.collections[0].rows_scanned
