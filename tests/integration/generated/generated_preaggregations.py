"""Aggregates over joins, and exact quantiles, for which leaves may aggregate `facts` first.

Join keys repeat on both sides, are sometimes NULL, and often have no partner. Floats are multiples
of a quarter wherever they are added up, so every statement has exactly one correct result.
"""

import random

_OR_NULL = "CASE WHEN hash(i, {seed}) % 9 > 0 THEN {value} END"
_FACTS = {
    "k": "(h % 12)::BIGINT",
    "word": "'w' || h % 7",
    "g": "(h % 3)::BIGINT",
    "n": "(h % 90)::BIGINT - 20",
    "f": "(h % 50)::DOUBLE / 4 - 3",
    "tenth": "(h % 150)::DOUBLE / 10 - 4",
    "odd": "(['nan', 'inf', '-inf', '0.1', '7']::DOUBLE[])[1 + (h % 5)::INT]",
    "price": "((h % 300)::BIGINT / 7 - 9)::DECIMAL(9, 2)",
    "day": "DATE '2024-01-01' + (h % 40)::INT",
    "ts": "TIMESTAMP '2024-01-01' + to_microseconds((h % 60)::BIGINT * 7000000001)",
}
_KINDS = {
    "k": "(h % 11)::BIGINT + 4",
    "team": "'t' || h % 4",
    "w": "(h % 6)::BIGINT",
    "rate": "(h % 9)::DOUBLE / 4",
    "fee": "((h % 30)::BIGINT / 7)::DECIMAL(9, 2)",
}
_WORDS = {"word": "'w' || (h % 6 + 3)", "size": "(h % 4)::BIGINT"}
VIEWS = {
    "good": "SELECT * REPLACE (n + 1 AS n) FROM facts WHERE tenth < 9",
    "teams": "SELECT * FROM kinds QUALIFY row_number() OVER (PARTITION BY w ORDER BY id) < 3",
    "joined": "SELECT a.*, team, w FROM facts a JOIN kinds USING (k)",
}
_FRACTIONS = ["0", "1", "0.5", "0.95", "0.07", "0.333", "0.55::DOUBLE", "0.7::FLOAT", "0.999"]


def rows_sql(table: str, begin: int, end: int) -> str:
    columns = {"facts": _FACTS, "kinds": _KINDS, "words": _WORDS}[table]
    items = [
        _OR_NULL.format(seed=seed, value=value.replace("h %", f"hash(i * 31 + {seed}) %"))
        + f" AS {name}"
        for seed, (name, value) in enumerate(columns.items())
    ]
    return f"SELECT i AS id, {', '.join(items)} FROM range({begin}, {end}) r(i)"


class Statements:
    """Draws statements from a seed."""

    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)

    def _pick(self, *options: str) -> str:
        return self._random.choice(options)

    def join(self) -> str:
        source, has_kinds = self._source()
        keys = ["a.g", "a.word", "date_trunc('day', a.ts)", "coalesce(a.g, 7)", "a.n > 10"]
        conditions = ["a.n > 0", "a.ts >= '2024-01-02'", "a.word IS NULL", "a.id < 0"]
        conditions += ["a.word IN (SELECT word FROM words WHERE size > 0)"]
        conditions += ["NOT EXISTS (FROM words c WHERE c.word = a.word AND c.size < a.g)"]
        if has_kinds:
            keys += ["b.team", "b.team", "b.w % 2", "b.team || a.word"]
            conditions += ["b.w > 1", "b.team IS NULL", "a.g < b.w", "(a.g = 1 OR b.team = 't2')"]
        calls = [self._aggregate(has_kinds) for _ in range(self._random.randint(1, 3))]
        return self._select(source, keys, conditions, calls)

    def quantiles(self) -> str:
        calls = [self._quantile() for _ in range(self._random.randint(1, 3))]
        calls += [self._aggregate(False) for _ in range(self._random.choice([0, 0, 1, 2]))]
        keys = ["a.g", "a.word", "a.k", "a.n % 2", "a.odd", "date_trunc('day', a.ts)"]
        conditions = ["a.n > 0", "a.ts >= '2024-01-02'", "a.id < 0", "a.id < 40", "a.n IS NULL"]
        return self._select(f"{self._pick('facts', 'facts', 'good')} a", keys, conditions, calls)

    def _source(self) -> tuple[str, bool]:
        large = f"{self._pick('facts', 'facts', 'facts', 'good')} a"
        small = f"{self._pick('kinds', 'kinds', 'kinds', 'teams')} b"
        on = self._pick(
            *["USING (k)", "ON a.k = b.k"] * 2,
            "ON a.k = b.k AND a.n > 5",
            "ON a.k = b.k AND b.w < 4",
            "ON a.k + 1 = b.k AND a.g <= b.w",
            "ON a.k IS NOT DISTINCT FROM b.k",
            "ON coalesce(a.k, 5) = b.k",
        )
        kind = self._pick("", "", "", "LEFT", "LEFT", "RIGHT", "FULL", "SEMI", "ANTI")
        if self._random.random() < 0.08:
            return "joined a", False
        if kind in {"SEMI", "ANTI"}:
            return f"{large} {kind} JOIN {small} {on}", False
        left, right = self._random.sample([large, small], 2)
        source = f"{left} {kind} JOIN {right} {on}"
        if self._random.random() < 0.3:
            source += f" {self._pick('', 'LEFT', 'RIGHT')} JOIN words d ON d.word = a.word"
        return source, True

    def _aggregate(self, has_kinds: bool) -> str:
        calls = ["count(*)", "count(a.n)", "sum(a.n)", "sum(a.f)", "sum(a.price)", "avg(a.n)"]
        calls += ["min(a.word)", "max(a.ts)", "count(DISTINCT a.word)", "sum(coalesce(a.g, 2))"]
        calls += ["avg(a.price)", "bool_or(a.n > 60)", "sum(1)", "sum(DISTINCT a.g)"]
        filters = ["a.g = 1", "a.word IS NULL"]
        if has_kinds:
            calls += ["count(b.w)", "sum(b.w)", "sum(b.rate)", "sum(b.fee)", "avg(b.w)"]
            calls += ["avg(b.fee)", "avg(b.rate)", "max(b.team)", "count(DISTINCT b.team)"]
            calls += ["sum(a.n * b.w)", "sum(CASE WHEN b.w > 2 THEN a.g ELSE 1 END)"]
            filters += ["b.w > 2", "b.w > a.g"]
            if self._random.random() < 0.15:
                return self._pick(self._quantile(), "median(b.w)", "quantile_disc(a.g + b.w, 0.3)")
        call = self._pick(*calls) + self._filter(*filters)
        # DuckDB itself divides in several ways.
        return f"({call})::FLOAT" if call.startswith("avg") else call

    def _filter(self, *conditions: str) -> str:
        return self._pick("", "", "", f" FILTER (WHERE {self._pick(*conditions)})")

    def _quantile(self) -> str:
        kind = self._pick("disc", "cont")
        numbers = ["a.n", "a.n", "a.tenth", "a.odd", "a.price", "a.n * 3", "a.tenth::FLOAT"]
        any_value = self._pick(*numbers, "a.day", "a.ts", "a.word", "a.ts::TIME")
        value = any_value if kind == "disc" else self._pick(*numbers, "a.price::DECIMAL(30, 3)")
        fraction = self._pick(*_FRACTIONS)
        fractions = self._pick(fraction, fraction, f"[0.9, {fraction}, 0.25]")
        order = f"WITHIN GROUP (ORDER BY {value} {self._pick('', 'DESC')})"
        return self._pick(
            f"median({any_value})",
            f"quantile_{kind}({value}, {fractions})",
            f"quantile_{kind}({value}, {self._pick(fraction, '-0.2', '[-0.95, -0.5]')})",
            f"percentile_{kind}({fractions}) {order}",
        ) + self._filter("a.g = 1", "a.n > 60", "a.id < 0")

    def _select(self, source: str, keys: list[str], conditions: list[str], calls: list[str]) -> str:
        keys = [*dict.fromkeys(self._random.sample(keys, self._random.choice([0, 1, 1, 1, 2])))]
        items = [f"{one} AS c{number}" for number, one in enumerate([*keys, *calls])]
        sql = f"SELECT {', '.join(items)} FROM {source}"
        if chosen := self._random.sample(conditions, self._random.choice([0, 0, 1, 1, 2])):
            sql += f" WHERE {' AND '.join(chosen)}"
        if keys:
            sql += f" GROUP BY {self._pick(*['{}'] * 9, 'ROLLUP ({})').format(', '.join(keys))}"
        return self._pick(
            *[sql] * 5,
            f"{sql} HAVING count(*) > 30",
            f"{sql} ORDER BY ALL LIMIT 4",
            f"WITH t AS ({sql}) FROM t UNION ALL FROM t WHERE c0 IS NULL",
        )
