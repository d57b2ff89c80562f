"""Rows around daylight-saving changes, a model of them in DuckDB, and statements over them."""

import datetime as dt
import random
import re
from dataclasses import dataclass
from functools import cache
from zoneinfo import ZoneInfo

import duckdb
import pyarrow as pa
from generated_time_expressions import AS_TIME, FORMS, ZONES, Call, Expressions, weighted_calls

SEED = 2026
_CHANGES = ("2026-03-08T07:00Z", "2026-11-01T06:00Z", "2026-04-04T15:00Z", "2026-10-03T15:30Z")
"""When the clocks change in New York and on Lord Howe Island, where they move by half an hour."""
_MINUTES_FROM_CHANGE = (0, 1, 15, 30, 45, 60, 90, 180, 720, 1380, 1410, 1425, 1440, 1470, 1500)
_MIDNIGHTS = (
    "2026-01-01", "2026-02-01", "2026-03-01", "2026-03-08", "2026-03-09", "2026-04-05",
    "2026-10-04", "2026-11-01", "2026-11-02", "2027-01-01", "2028-02-29",
)  # fmt: skip


def _instants() -> list[dt.datetime]:
    found = set()
    for change in map(dt.datetime.fromisoformat, _CHANGES):
        for sign in 1, -1:
            found |= {change + sign * dt.timedelta(minutes=one) for one in _MINUTES_FROM_CHANGE}
            found |= {change + sign * dt.timedelta(seconds=one) for one in (1e-6, 0.25, 1799.5)}
            # A month before or after these is a skipped or a repeated local time.
            found |= {change + sign * dt.timedelta(days=one, minutes=-15) for one in (28, 30, 31)}
    for zone in *ZONES, "UTC":
        for day in map(dt.datetime.fromisoformat, _MIDNIGHTS):
            midnight = day.replace(tzinfo=ZoneInfo(zone)).astimezone(dt.UTC)
            found |= {midnight, midnight - dt.timedelta(milliseconds=1)}
    return sorted(found)


INSTANTS = _instants()


def _row(n: int) -> dict[str, object]:
    chance = random.Random(f"{SEED} row {n}")

    def near() -> dt.datetime:
        """Often the row's own time or a neighbor, so that comparisons of columns go both ways."""
        distance = chance.choice((0, 0, 0, 1, -1, 3, -8, chance.randrange(len(INSTANTS))))
        return INSTANTS[(n + distance) % len(INSTANTS)]

    def naive() -> dt.datetime:
        return near().replace(tzinfo=None)

    nullable = {
        "k": chance.randrange(4),
        "stamp": naive(),
        "fine": naive(),
        "born": near().date(),
        "stamps": [naive() for _ in range(chance.randrange(4))],
        "visit": {"began": naive()},
        "iso": naive().isoformat("T", "milliseconds") + "Z",
        "varied": near().astimezone(ZoneInfo(chance.choice(ZONES))).isoformat(),
        "bare": naive().isoformat(" ", "seconds"),
        "day_text": str(near().date()),
        "seconds": int(near().timestamp()),
        "millis": int(near().timestamp() * 1000),
    }
    kept = {name: None if chance.random() < 0.07 else one for name, one in nullable.items()}
    return {"n": n, "happened": INSTANTS[n].isoformat(), **kept}


@cache
def rows() -> pa.Table:
    """The table ``t``. Both ``n`` and ``happened``, which becomes ``_time``, are unique."""
    table = pa.Table.from_pylist([_row(n) for n in range(len(INSTANTS))])
    # Whole microseconds, because the model's TIMESTAMPTZ has no more.
    fine = table["fine"].cast(pa.timestamp("ns"))
    return table.set_column(table.column_names.index("fine"), "fine", fine)


def model() -> duckdb.DuckDBPyConnection:
    """DuckDB with the same rows, in which every stored time is a TIMESTAMPTZ."""
    connection = duckdb.connect(config={"threads": 1})
    connection.register("appended", rows())
    connection.execute(f"""
        SET TimeZone = 'UTC';
        CREATE MACRO epoch_ms{AS_TIME}(millis) AS make_timestamptz(millis::BIGINT * 1000);
        -- With the format first, DuckDB prints an instant in UTC. Alder uses the zone.
        CREATE MACRO strftime{AS_TIME}(pattern, moment) AS strftime(moment, pattern);
        CREATE TABLE t AS SELECT
            * REPLACE (
                stamp::TIMESTAMPTZ AS stamp, fine::TIMESTAMP::TIMESTAMPTZ AS fine,
                stamps::TIMESTAMPTZ[] AS stamps, visit::STRUCT(began TIMESTAMPTZ) AS visit
            ),
            happened::TIMESTAMPTZ AS _time, iso::TIMESTAMPTZ AS iso{AS_TIME},
            varied::TIMESTAMPTZ AS varied{AS_TIME}, bare::TIMESTAMPTZ AS bare{AS_TIME},
            day_text::TIMESTAMP AS day_text{AS_TIME}
        FROM appended
    """)
    return connection


_PARAMETER = re.compile(r"PARAMETER '([^']+)'")


@dataclass(frozen=True)
class Statement:
    """A generated statement, and the zone whose local times its literals are taken from."""

    template: str
    zone: str

    @property
    def is_ordered(self) -> bool:
        """Whether the order of the rows is part of the result. Such orders have no ties."""
        return re.search(r" LIMIT \d+$", self.template) is not None

    @property
    def parameters(self) -> list[dt.datetime]:
        return [dt.datetime.fromisoformat(one) for one in self._parameter_texts()]

    def for_model(self) -> str:
        return _PARAMETER.sub(r"TIMESTAMPTZ '\1'", self.template)

    def for_alder(self) -> str:
        texts = self._parameter_texts()
        sql = self.template.replace(AS_TIME, "")
        return _PARAMETER.sub(lambda found: f"${texts.index(found[1]) + 1}", sql)

    def _parameter_texts(self) -> list[str]:
        return list(dict.fromkeys(_PARAMETER.findall(self.template)))


_AGGREGATES = [
    "count(*)", "count(*) FILTER (<boolean>)", "count(DISTINCT <key>)", "count(DISTINCT <date>)",
    "<extreme>(<instant>)", "<extreme>(<moment>)", "<extreme>(<instant>)::VARCHAR",
    "hour(<extreme>(<instant!>))", "<extreme>(<instant!>)::<time_type>",
    "max(<instant!>) - min(<instant!>)", "<extreme>(<instant>) <sign> INTERVAL 1 DAY",
    "sum(hour(<instant!>))", "avg(<instant>)", "mean(<moment>)", "median(<moment>)",
    "mad(<moment>)", "quantile_cont(<moment>, 0.25)", "quantile_disc(<instant>, [0.25, 0.5])",
    "first(<instant> ORDER BY n)", "last(<moment> ORDER BY _time)", "list(<instant> ORDER BY n)",
    "string_agg(<scalar>, '; ' ORDER BY n)", "group_concat(<instant> ORDER BY n)",
    "listagg(<instant>::VARCHAR, '; ' ORDER BY _time)", "histogram(<date>)",
    "to_json(list(<instant> ORDER BY n))", "lttb(_time, n::DOUBLE, 4 ORDER BY _time)",
    *(
        f"{name}(<moment>, _time)"
        for name in (
            "arg_max", "arg_min", "argmax", "argmin", "max_by", "min_by", "arg_max_null",
            "arg_min_null", "arg_max_nulls_last", "arg_min_nulls_last",
        )
    ),
]  # fmt: skip
_KEYS = [
    "<instant>", "<instant>", "<date>", "<wall>", "isodow(<moment>)", "<instant!>::DATE",
    "date_trunc(<unit>, <instant!>)", "hour(<instant!>)", "strftime(<instant!>, <format>)",
    "time_bucket(<width>, <instant!>)", "time_bucket(<width>, <instant!>, <zone>)",
]  # fmt: skip
"""No intervals: 1 day equals 24 hours, so either could represent their group."""
_WINDOWS = [
    "lag(<instant>) OVER (ORDER BY n)", "lead(<stored>, 2, <local_string>) OVER (ORDER BY _time)",
    "lag(<instant>, 1, <constant>) OVER (PARTITION BY k ORDER BY n)",
    "lead(<date>, 1, <date_string>) OVER (ORDER BY n)", "_time - lag(_time) OVER (ORDER BY _time)",
    "row_number() OVER (PARTITION BY <key> ORDER BY n)", "rank() OVER (ORDER BY <instant!>)",
    "<extreme>(<instant>) OVER (PARTITION BY <key>)", "hour(<extreme>(<instant!>) OVER ())",
    "first_value(<moment>) OVER (PARTITION BY <date> ORDER BY _time)::VARCHAR",
    "count(*) OVER (ORDER BY <instant> RANGE <width> PRECEDING)",
    "count(*) OVER (ORDER BY <moment> RANGE BETWEEN <step> PRECEDING AND <step> FOLLOWING)",
    "sum(n) OVER (ORDER BY <stored> DESC RANGE BETWEEN CURRENT ROW AND <width> FOLLOWING)",
]  # fmt: skip
_SHAPES = {
    "filter": [
        "SELECT n FROM t WHERE <condition>", "SELECT n FROM t WHERE <condition>",
        "SELECT count(*) FROM t WHERE <condition>", "SELECT n, <value> FROM t WHERE <condition>",
        "SELECT n FROM t WHERE <stored> >= <instant_bound> AND <stored> < <instant_bound>",
        "SELECT n FROM t WHERE <text_time> <op> <instant_bound>",
        "SELECT count(*) FROM t WHERE _time <op> <instant_bound>",
    ],
    "group": [
        "SELECT <key>, <aggregate> FROM t GROUP BY 1", "SELECT k, <aggregate> FROM t GROUP BY k",
        "SELECT <key>, count(*) FROM t WHERE <boolean> GROUP BY ALL", "SELECT <aggregate> FROM t",
        "SELECT <key> AS x, <aggregate> FROM t GROUP BY x", "SELECT DISTINCT <key> FROM t",
        "SELECT <key> AS x, k, count(*) FROM t GROUP BY ROLLUP (x, k)",
        "SELECT <key>, count(*) FROM t GROUP BY 1 HAVING <extreme>(<instant!>) > <instant_bound>",
        "SELECT <repeated>, <aggregate> FROM t GROUP BY <repeated>",
        "SELECT <repeated>::VARCHAR, count(*) FROM t GROUP BY <repeated>",
    ],
    "order": [
        "SELECT n FROM t ORDER BY <key> <direction>, n LIMIT 40",
        "SELECT n, <value> FROM t ORDER BY <instant!> <direction>, n LIMIT 25",
        "SELECT _time, <value> FROM t WHERE <boolean> ORDER BY _time <direction> LIMIT 10",
        "SELECT <key> AS x, count(*) FROM t GROUP BY x ORDER BY x <direction> LIMIT 20",
        "SELECT DISTINCT ON (x) <key> AS x, n FROM t ORDER BY x, n LIMIT 50",
    ],
    "window": [
        *["SELECT n, <window> FROM t"] * 5,
        "SELECT n FROM t QUALIFY row_number() OVER (PARTITION BY <key> ORDER BY _time DESC) = 1",
    ],
    "subquery": [
        "SELECT n, <of_x> FROM (SELECT n, <moment> AS x FROM t)",
        "WITH c AS (SELECT n, <instant> AS x FROM t) SELECT n FROM c WHERE x <op> <instant_bound>",
        "WITH c AS (SELECT k, max(<moment>) AS x FROM t GROUP BY k) SELECT k, <of_x> FROM c",
        "SELECT n FROM t WHERE <moment> IN (SELECT <moment> FROM t WHERE k = 1)",
        "SELECT n FROM t WHERE <instant!> <not>IN (SELECT <constant>)",
        "SELECT n FROM t WHERE <instant!> <op> (SELECT <extreme>(<moment>) FROM t WHERE n < 150)",
        "SELECT n, <instant> - (SELECT <extreme>(<moment>) FROM t) FROM t",
        "SELECT n FROM t a WHERE EXISTS (FROM t b WHERE <a_day> = <b_day> AND b.n > a.n)",
        "SELECT <moment> FROM t UNION SELECT <moment> FROM t",
        "SELECT <instant> FROM t EXCEPT SELECT <moment> FROM t",
        "SELECT <moment> FROM t INTERSECT SELECT <instant> FROM t",
        "SELECT <of_x> FROM (SELECT <instant> AS x FROM t UNION ALL SELECT <moment> FROM t)",
        "SELECT <of_x> FROM (VALUES (<constant>), (<instant_constant>)) v(x)",
        "SELECT <constant>::VARCHAR, <constant>::<time_type>",
    ],
    "join": [
        "SELECT a.n, b.n FROM t a JOIN t b ON <a_time> = <b_time>",
        "SELECT a.n, count(b.n) FROM t a LEFT JOIN t b ON <a_day> = <b_day> GROUP BY 1",
        "SELECT a.n, count(*) FROM t a JOIN t b ON a.k = b.k AND <a_time> < <b_time> GROUP BY 1",
        "SELECT a.n, count(*) FROM t a JOIN t b "
        "ON b._time BETWEEN a.stamp AND a.stamp + <step> GROUP BY 1",
        "SELECT a.n, b._time FROM t a ASOF JOIN t b ON <a_time> >= b._time",
        "SELECT a.n, b.n FROM t a ASOF LEFT JOIN t b ON a.k = b.k AND <a_time> < b._time",
        "SELECT x, count(*) FROM (SELECT <instant> AS x FROM t) "
        "JOIN (SELECT <moment> AS x FROM t) USING (x) GROUP BY x",
    ],
    "series": [
        "SELECT x, <of_x> FROM <series> s(x)", "SELECT x, <of_x> FROM <series> s(x)",
        "SELECT x, count(n) FROM <series> s(x) LEFT JOIN t ON <stored>::DATE = x::DATE GROUP BY x",
        "SELECT x, count(n) FROM <series> s(x) JOIN t ON date_trunc('day', _time) = x GROUP BY x",
        "SELECT n, <of_x> FROM t, unnest(<list>) u(x)", "SELECT n, unnest(<list>) FROM t",
        "PIVOT (SELECT k, <stored>::DATE AS x FROM t WHERE n < 60) ON x USING count(*) GROUP BY k",
        "PIVOT (SELECT k, <stored> AS x FROM t) ON x::DATE USING max(x) GROUP BY k",
        "PIVOT (SELECT k, date_trunc('day', <stored>) AS x FROM t) ON x USING count(*) GROUP BY k",
        "PIVOT (SELECT k, <stored>::DATE AS x FROM t) ON x IN ('2026-03-08', '2026-10-04') "
        "USING count(*) GROUP BY k",
        # One row per group, because these aggregates take no ORDER BY.
        "SELECT n, json_group_array(<instant>), json_group_object('a', <moment>) FROM t GROUP BY n",
    ],
}  # fmt: skip
_OF_X = [
    "x", "hour(x)", "x::VARCHAR", "x::<time_type>", "x <sign> INTERVAL 1 DAY", "epoch(x)",
    "date_trunc(<unit>, x)", "strftime(x, <format>)", "x <op> <constant>", "to_json(x)",
]  # fmt: skip
_DAYS = ["<instant!>::DATE", "date_trunc('day', <instant>)", "<t>born"]
_JOINED = ["<instant>", "<instant>", "<date>", "<wall>"]
_TURNS = (
    "call", "filter", "form", "group", "call", "subquery", "filter", "form", "window", "call",
    "group", "join", "form", "order", "filter", "call", "series",
)  # fmt: skip
"""Statements take their shapes in this order, so that every small sample has all of them."""
_PART = re.compile(
    r"<(value|condition|aggregate|key|repeated|window|of_x|series|[ab]_(?:time|day))>"
)


@cache
def _featured(turn: str) -> list[Call]:
    """Projections go through all calls and forms in turn, so none depends on chance."""
    written = [Call(form, kind) for kind, forms in FORMS.items() for form in forms]
    found = list(weighted_calls() if turn == "call" else written)
    random.Random(SEED).shuffle(found)
    return found


def statement(number: int, attempt: int = 0) -> Statement:
    """Statement ``number``. A later attempt replaces one that DuckDB rejects."""
    chance = random.Random(f"{SEED} {number} {attempt}")
    # Zones with daylight saving get more statements.
    zone = chance.choice((*ZONES, ZONES[0], ZONES[-1]))
    expressions = Expressions(chance, zone, INSTANTS)
    rounds, index = divmod(number, len(_TURNS))
    turn = _TURNS[index]
    if turn in _SHAPES:
        return _statement(_shape(chance.choice(_SHAPES[turn]), chance, expressions), zone)
    featured = _featured(turn)
    call = featured[(rounds * _TURNS.count(turn) + _TURNS[:index].count(turn)) % len(featured)]
    value = expressions.fill(call.form, chance.choice((0, 1, 1, 2)))
    # Arrow has no type for a time of day with an offset.
    cast = "::VARCHAR" if call.result == "timetz" else ""
    return _statement(f"SELECT n, {value}{cast} FROM t", zone)


def _statement(template: str, zone: str) -> Statement:
    """The model has microseconds where Alder has nanoseconds, which a few functions would show."""
    if re.search(r"\b(avg|mean|median|quantile_cont|typeof)\(", template):
        template = re.sub(r"\bfine\b", "stamp", template)
    return Statement(template, zone)


def _shape(shape: str, chance: random.Random, expressions: Expressions) -> str:
    depth = chance.choice((0, 0, 1))
    repeated = expressions.fill(chance.choice(_KEYS), depth)

    def part(found: re.Match[str]) -> str:
        name = found[1]
        if name == "repeated":
            return repeated
        if name == "condition":
            return expressions.computed("boolean", depth)
        if name == "value":
            return expressions.computed(chance.choice(("instant", "date", "text", "number")), 0)
        if name == "series":
            return _series(chance)
        if name[:2] in ("a_", "b_"):
            forms = _DAYS if name.endswith("day") else _JOINED
            return expressions.fill(chance.choice(forms), depth, f"{name[0]}.")
        forms = {"aggregate": _AGGREGATES, "key": _KEYS, "window": _WINDOWS, "of_x": _OF_X}[name]
        return _PART.sub(part, chance.choice(forms))

    return expressions.fill(_PART.sub(part, shape), depth)


def _series(chance: random.Random) -> str:
    """A table function over a few days that include a change of the clocks."""
    change = dt.datetime.fromisoformat(chance.choice(_CHANGES)).date()
    first, last = change - dt.timedelta(days=2), change + dt.timedelta(days=3)
    begin, end = (chance.choice(("TIMESTAMPTZ", "TIMESTAMPTZ", "TIMESTAMP", "DATE")) for _ in "ab")
    name = chance.choice(("range", "generate_series"))
    return f"{name}({begin} '{first}', {end} '{last}', <step>)"
