"""Random statements over the tables of ``scanned_tables``, each seeded by its number."""

import random

_TIMES = [
    "2026-01-01 00:05:00",
    "2026-01-20 12:00:00",
    "2026-02-25 13:30:00",
    "2026-03-11 00:00:00",
]
_LITERALS = {
    "id": [-1, 0, 8191, 8192, 39_999, 40_000, 85_000, 99_999, 1 << 40, 70_000.5, "2 * 4096 - 1"],
    "owner": [0, 17, 3999, 4000, 9000],
    "small": [-200, -50, -1, 0, 49, 127, 128, 70_000, 2.5, "7 / 2", "-7 / 2", "6 / 2"],
    "large": [-(1 << 62), -(1 << 60), 0, (1 << 62) - (1 << 52)],
    "gaps": [0, 1, 500, 999],
    "odd": [0, -0.0, -499.75, 12.25, 499, "'NaN'::DOUBLE", "'inf'::DOUBLE"],
    "price": [0, 10.125, 6000, 12_499],
    "cents": [0, -89.99, 12.5, 109],
    "seen": [f"{kind}'{time}'" for time in _TIMES for kind in ("", "TIMESTAMP ")]
    + ["DATE '2026-02-01'", "TIMESTAMP '2026-03-01' - INTERVAL 2 HOUR"],
    "day": [
        "DATE '2026-03-01' - INTERVAL 36 HOUR",
        "DATE '2026-01-01'",
        "'2026-02-25'",
        "DATE '2026-03-05'",
        f"TIMESTAMP '{_TIMES[1]}'",
    ],
    "kind": ["'get'", "'löschen'", "''", "'absent'"],
    "page": ["'/page/17'", "'/page/5999'", "'/page/'", "'/page/40'"],
    "note": ["'note c4ca4238a0b923820dcc509a6f75849b'", "'note 01'", "'note f'"],
    "drifting": ["'x3'", "'x50000'", "'x9'"],
    "place.city": ["'c0'", "'c29'"],
    "place.floor": [0, 11],
}
_STRINGS = ["kind", "page", "note", "drifting", "place.city"]
_PIECES = ["7", "E", "x1", "e", "59", "ab", "ö", "Ö", "/", "00", "note c", "_", "%", "\\", "get"]
_PATTERNS = ["%{}%", "%{}%", "%{}", "{}%", "%{}%{}%", "{}%{}", "%{}_{}%", "_{}%", "%{}__", "{}"]
_NUMBERS = ["id", "small", "gaps", "price", "cents", "place.floor"]
_KEYS = ["kind", "day", "small", "flag", "place.city", "hour(seen)", "gaps % 7", "upper(kind)"]


class Scans:
    """Every statement determines its rows and their order."""

    def __init__(self, number):
        self._random = random.Random(number)
        self._pick = self._random.choice

    def statement(self):
        shapes = [self._totals, self._groups, self._top, self._top, self._top_groups]
        return self._pick([*shapes, self._limited, self._joined, self._semi_joined, self._nested])()

    def search(self):
        """A statement with patterns, also in alternatives and after other conditions."""
        pick = self._pick
        first, second = (self.pattern_test(pick(_STRINGS)) for _ in range(2))
        other = self._condition(1)
        forms = ["{0}", "{0}", "{0} OR {1}", "{2} AND {0}", "{0} AND {1}", "NOT ({0} AND {1})"]
        where = pick([*forms, "{0} OR {2}", "small = 7 AND {0}"]).format(first, second, other)
        return pick(
            [
                f"SELECT count(*), sum(id) FROM events WHERE {where}",
                f"SELECT kind, count(*) FILTER ({second}), sum(price * 2) FROM events "
                f"WHERE {where} GROUP BY kind ORDER BY kind",
                f"SELECT flag, avg(strlen({pick(_STRINGS)})), sum(strlen(drifting)) FROM events "
                f"WHERE {pick([where, 'true'])} GROUP BY flag ORDER BY flag",
                f"SELECT min(note), max(drifting), count(page) FROM events WHERE {where}",
                f"SELECT id, note, drifting FROM events WHERE {where} ORDER BY seen, id LIMIT 9",
                f"SELECT id, drifting FROM events WHERE owner = 4100 AND ({where}) ORDER BY id",
            ]
        )

    def top_of_unique_groups(self):
        """A statement that takes the first groups of keys that most rows don't share."""
        pick = self._pick
        others = ["gaps", "kind", "flag", "day", "page", "small", "hour(seen)"]
        keys = [pick(["large", "seen", "id - id % 7 // 6", "large % 90000"])]
        keys = ", ".join([*keys, *self._random.sample(others, pick([0, 1, 1, 2]))])
        order = pick(["count(*)", "sum(small)", "max(price)", "sum(gaps)", "sum(id) - count(*)"])
        return (
            f"SELECT {keys}, {order} AS n, avg(gaps), min(seen) FROM events "
            f"WHERE {pick(['true', 'small > -20', self._where()])} GROUP BY {keys} "
            f"ORDER BY n{pick(['', ' DESC', ' DESC'])}, {keys} LIMIT {pick([1, 10, 300])}"
        )

    def _where(self):
        count = self._pick([0, 1, 1, 1, 2, 2, 3])
        return " AND ".join(self._condition() for _ in range(count)) or "true"

    def _condition(self, depth=0):
        name, text, pick = self._pick(list(_LITERALS)), self._pick(_STRINGS), self._pick
        one, other = (pick(_LITERALS[name]) for _ in range(2))
        if not depth and self._random.random() < 0.15:
            return pick(["({} OR {})", "NOT ({} AND {})"]).format(*map(self._condition, (1, 1)))
        return pick(
            [
                *(f"{name} {sign} {one}" for sign in ("=", "<>", "<", "<=", ">", ">=")),
                f"{one} < {name}",
                f"{name} {pick(['IN', 'NOT IN'])} ({one}, {other})",
                f"{name} {pick(['IN', 'NOT IN'])} ({one}, {other}, {one}, {other}, NULL)",
                f"length({text}) IN (0, 3, 7, 9, 10, 37)",
                f"{name} BETWEEN {one} AND {other}",
                f"{name} IS {pick(['', 'NOT '])}NULL",
                self.pattern_test(text),
                f"coalesce({text}, 'get') = 'get'",
                f"length({text}) % 2 = 0",
                pick(["flag", "NOT flag", "list_contains(tags, 'b')", "small < gaps"]),
            ]
        )

    def pattern_test(self, text):
        pick = self._pick
        piece, pattern = pick(_PIECES), pick(_PATTERNS).format(pick(_PIECES), pick(_PIECES))
        like = pick(["LIKE", "LIKE", "ILIKE", "NOT LIKE", "NOT ILIKE"])
        text = pick([text, text, text, f"lower({text})"])
        escape = pick(["", "", " ESCAPE '\\'"]) * ("\\" not in pattern)
        function = pick(["contains", "NOT contains", "ends_with", "NOT starts_with"])
        return pick([*[f"{text} {like} '{pattern}'{escape}"] * 3, f"{function}({text}, '{piece}')"])

    def _aggregates(self):
        def one():
            anything, number = self._pick(list(_LITERALS)), self._pick(_NUMBERS)
            counted = self._pick([f"count({anything})", f"count(DISTINCT {anything})"])
            extreme = f"{self._pick(['min', 'max'])}({anything})"
            return self._pick([counted, extreme, extreme, f"sum({number})", f"avg({number})"])

        return ", ".join(one() for _ in range(self._random.randint(1, 3)))

    def _totals(self):
        return f"SELECT count(*), {self._aggregates()} FROM events WHERE {self._where()}"

    def _groups(self):
        keys = ", ".join(self._random.sample(_KEYS, self._random.randint(1, 2)))
        return (
            f"SELECT {keys}, {self._aggregates()} FROM events WHERE {self._where()} "
            f"GROUP BY {keys} ORDER BY {keys}"
        )

    def _top_groups(self):
        key = self._pick(["page", "note", "drifting", "owner", "large"])
        return (
            f"SELECT {key}, count(*) AS n, {self._aggregates()} FROM events WHERE {self._where()} "
            f"GROUP BY {key} ORDER BY n DESC, {key} LIMIT 7"
        )

    def _top(self):
        key = self._pick([*_LITERALS, "small + gaps", "-odd", "day + small::INT", "upper(page)"])
        order = self._pick(["", " DESC", " DESC", " NULLS FIRST", " DESC NULLS FIRST"])
        columns = ", ".join(self._random.sample([*_LITERALS, "flag", "tags"], 3))
        limit = f"{self._pick([1, 10, 300])}{self._pick(['', '', ' OFFSET 25'])}"
        rest = f"FROM events WHERE {self._where()} ORDER BY {key}{order}"
        if self._random.random() < 0.3:
            return f"SELECT {key} {rest} LIMIT {limit}"
        return f"SELECT {columns} {rest}, id LIMIT {limit}"

    def _limited(self):
        rows = f"SELECT * FROM events WHERE {self._where()}"
        return self._pick([f"SELECT EXISTS ({rows})", f"SELECT count(*) FROM ({rows} LIMIT 500)"])

    def _nested(self):
        inner = f"SELECT owner, sum(small) AS s FROM events WHERE {self._where()} GROUP BY owner"
        inner += self._pick(["", " HAVING count(*) > 3", " ORDER BY s, owner LIMIT 40"])
        join = self._pick(["", f" JOIN owners USING (owner) WHERE {self._some_owners()}"])
        return f"SELECT count(*), min(s), sum(s * owner) FROM ({inner}){join}"

    def _some_owners(self):
        return self._pick(["team = 7", "team < 100", "name LIKE '%99'", "team < 0", "true"])

    def _joined(self):
        on = self._pick(["e.key = o.owner", "e.page = o.home"])
        events = f"(SELECT owner AS key, page, small, kind FROM events WHERE {self._where()}) e"
        owners = f"(SELECT * FROM owners WHERE {self._some_owners()}) o"
        join = self._pick(["JOIN", "JOIN", "LEFT JOIN", "RIGHT JOIN"])
        return (
            f"SELECT kind, count(*), sum(small), max(name) FROM {events} {join} {owners} ON {on} "
            "GROUP BY kind ORDER BY kind"
        )

    def _semi_joined(self):
        key, other = self._pick([("owner", "owner"), ("page", "home"), ("gaps", "team")])
        inner = self._pick(
            [
                f"SELECT {other} FROM owners WHERE {self._some_owners()}",
                f"SELECT {key} FROM events WHERE {self._where()}",
            ]
        )
        test = f"{key} {self._pick(['IN', 'IN', 'NOT IN'])} ({inner})"
        return f"SELECT count(*), {self._aggregates()} FROM events WHERE {self._where()} AND {test}"
