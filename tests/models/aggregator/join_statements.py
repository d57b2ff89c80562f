"""Small tables, and random statements in which one table's keys may or may not reduce another.

The tables' keys overlap only in part, repeat, and are sometimes NULL, so that skipping a row that
is needed is likely to change a result. Every relation has the keys ``k`` and ``j`` and a value
``v``, and every statement has exactly one correct result.
"""

import itertools
import random

_JOINS = ["JOIN"] * 4 + ["LEFT JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"]


def tables() -> dict[str, list[dict[str, object]]]:
    rng = random.Random(5)

    def key(low: int) -> int | None:
        return None if rng.random() < 0.12 else rng.randrange(low, low + 9)

    sizes = {"a": (24, 0), "b": (14, 3), "c": (9, 5)}
    return {
        name: [{"k": key(low), "j": key(5 - low), "v": n} for n in range(rows)]
        for name, (rows, low) in sizes.items()
    }


class Statements:
    """Draws statements from a seed."""

    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)
        self._numbers = itertools.count()

    def statement(self) -> str:
        self._shared = self._random.random() < 0.15
        if not self._shared:
            return self._select(2)
        self._shared = False
        shared = self._select(0)
        self._shared = True
        return f"WITH w AS ({shared}) {self._select(1)}"

    def _pick(self, *options: str) -> str:
        return self._random.choice(options)

    def _key(self, aliases: list[str]) -> str:
        return f"{self._random.choice(aliases)}.{self._pick('k', 'k', 'j')}"

    def _relation(self, depth: int) -> str:
        table = self._pick("a", "b", "c", *(["w", "w"] if self._shared else []))
        if depth < 0 or self._random.random() < 0.55:
            return table
        inner = f"({self._select(depth - 1)})" if depth and self._random.random() < 0.4 else table
        window = f"sum(v) OVER (PARTITION BY {self._pick('k', 'k', 'j', 'k, j', 'true')})"
        groups = f"SELECT k, j, sum(v) v FROM {inner} GROUP BY"
        by_key = f"SELECT k, max(j) j, count(*) v FROM {inner} GROUP BY k"
        operation = self._pick("UNION ALL", "UNION", "EXCEPT", "INTERSECT ALL")
        query = self._pick(
            f"FROM {inner} WHERE v % 3 <> 1",
            f"FROM {inner} ORDER BY v, k, j LIMIT 5",
            f"FROM {inner} ORDER BY v, k, j OFFSET 3",
            f"SELECT DISTINCT k, j, 1 v FROM {inner}",
            f"SELECT DISTINCT ON ({self._pick('k', 'j')}) * FROM {inner} ORDER BY v, k, j",
            f"SELECT k, j, {window} v FROM {inner}",
            f"FROM {inner} QUALIFY {window} > 14",
            f"{groups} k, j",
            f"{groups} k, j HAVING sum(v) > 6",
            f"{groups} k, j ORDER BY 3 DESC, k, j LIMIT 4",
            f"{groups} {self._pick('ROLLUP', 'CUBE')} (k, j)",
            by_key,
            f"{by_key} HAVING count(*) > 1",
            f"{by_key} ORDER BY 3 DESC, k LIMIT 3 {self._pick('', 'OFFSET 1')}",
            f"SELECT k, max(j) j, rank() OVER (ORDER BY sum(v)) v FROM {inner} GROUP BY k"
            " HAVING count(*) > 1 ORDER BY k LIMIT 3",
            f"SELECT coalesce(k, 6) k, j, v FROM {inner}",
            f"SELECT k, j, 0 v FROM {inner} {operation} SELECT j, k, 0 FROM {self._relation(-1)}",
        )
        return f"({query})"

    def _from(self, depth: int, outer: list[str], joins: int) -> tuple[str, list[str]]:
        aliases = [f"t{next(self._numbers)}"]
        text = f"{self._relation(depth)} {aliases[0]}"
        for _ in range(joins):
            alias = f"t{next(self._numbers)}"
            kinds = ["JOIN"] if outer else [*_JOINS, "SEMI JOIN", "ANTI JOIN"]
            kind = self._pick(*kinds)
            on = self._equality([alias], aliases)
            if self._random.random() < 0.2:
                on += f" AND {self._equality([alias, *aliases], [alias, *aliases])}"
            text += f" {kind} {self._relation(depth)} {alias} ON {on}"
            aliases += [] if kind in {"SEMI JOIN", "ANTI JOIN"} else [alias]
        return text, aliases

    def _equality(self, left: list[str], right: list[str]) -> str:
        one, other = (f"{self._key(left)} = {self._key(right)}" for _ in range(2))
        return self._pick(
            *[one] * 8,
            f"({one} OR {other})",
            f"({one} AND {left[0]}.v > 4 OR {one} AND {right[0]}.v < 7)",
            one.replace("=", "IS NOT DISTINCT FROM"),
        )

    def _subquery(self, depth: int, outer: list[str]) -> str:
        source, own = self._from(depth - 1, outer, self._random.choice([0, 0, 1]))
        linked = f"FROM {source} WHERE {self._equality(own, outer)}"
        if depth > 1 and self._random.random() < 0.3:
            linked += f" AND {self._subquery(1, [*own, *outer])}"
        key, value, negated = self._key(own), self._key(outer), self._pick("", "", "NOT")
        return self._pick(
            f"{negated} EXISTS (SELECT * {linked})",
            f"{negated} EXISTS (SELECT * {linked} AND {own[0]}.v > 5)",
            f"EXISTS (SELECT count(*) {linked})",
            f"EXISTS (SELECT 1 {linked} GROUP BY {self._pick('ROLLUP', '')} ({key}))",
            f"{value} {negated} IN (SELECT {key} {linked})",
            f"{value} {negated} IN (SELECT {key} FROM {source} WHERE {own[0]}.v < 8)",
            f"{value} IN (SELECT {key} FROM {source} ORDER BY 1 LIMIT 3)",
            f"{value} IN (SELECT {key} FROM {source} GROUP BY 1 HAVING count(*) > 1)",
            f"({value} IN (SELECT {key} FROM {source})) IS {self._pick('NULL', 'NOT TRUE')}",
            f"{value} = (SELECT {key} FROM {source} ORDER BY {own[0]}.v, 1 LIMIT 1)",
            f"(SELECT count(*) {linked}) < 2",
            f"(EXISTS (SELECT 1 {linked}) OR {outer[0]}.v < 4)",
        )

    def _select(self, depth: int) -> str:
        source, aliases = self._from(depth, [], self._random.choice([0, 1, 1, 2][: depth + 2]))
        conditions = ["true"]
        if self._random.random() < 0.4:
            conditions.append(f"{self._random.choice(aliases)}.v % 4 <> 1")
        if len(aliases) > 1 and self._random.random() < 0.25:
            conditions.append(self._equality(aliases[:1], aliases[1:]))
        if len(aliases) == 1 or self._random.random() < 0.3:
            conditions.append(self._subquery(depth, aliases))
        value = " + ".join(f"coalesce({alias}.v, 50)" for alias in aliases)
        items = f"{self._key(aliases)} k, {self._key(aliases)} j, {value} v"
        return f"SELECT {items} FROM {source} WHERE {' AND '.join(conditions)}"
