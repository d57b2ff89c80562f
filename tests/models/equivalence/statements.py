"""Generates statements, in which `@events` and `@others` stand for the two collections."""

import re
from typing import NamedTuple

from equivalence.data import (
    BOOL,
    COLUMNS,
    FLOAT,
    HOME,
    INT,
    ITEM,
    MIXED,
    SENT_TIME,
    TEXT,
    TIME,
    USER,
    WORDS,
)
from equivalence.expressions import (
    SORTABLE,
    Expressions,
    Scope,
    Value,
    is_groupable,
    is_sortable,
    with_members,
)

COLLECTIONS = ("events", "others")
VIEWS = {
    **{f"{name}_view": f"SELECT * FROM {name}" for name in COLLECTIONS},
    **{f"{name}_outer": f"SELECT * FROM {name}_view WHERE id > 0" for name in COLLECTIONS},
    **{f"{name}_limited": f"SELECT * FROM {name} LIMIT 1000" for name in COLLECTIONS},
}
NO_WRAPPER = "collection"
WRAPPERS = {
    "view": "{0}_view",
    "view of a view": "{0}_outer",
    "view with LIMIT": "{0}_limited",
    "CTE": "{0}_cte",
    "subquery": "(SELECT * FROM {0})",
    "subquery with columns": f"(SELECT {', '.join(COLUMNS)} FROM {{0}})",
    "subquery with LIMIT": "(SELECT * FROM {0} LIMIT 1000)",
    "two subqueries": "(SELECT * FROM (SELECT w.* FROM {0} w ORDER BY id LIMIT 1000))",
    "UNION ALL": "(SELECT * FROM {0} UNION ALL SELECT * FROM {0} WHERE false)",
    "UNION ALL, empty first": "(SELECT * FROM {0} WHERE id < 0 UNION ALL SELECT * FROM {0})",
}
"""Ways to write a collection that don't change its rows."""
_GROUP_KEYS = (INT, FLOAT, TEXT, TEXT, BOOL, SENT_TIME, SENT_TIME, TIME)


def wrapped(template, wrapper):
    """The SQL of a statement, with every collection inside the wrapper."""
    form = WRAPPERS.get(wrapper, "{0}")
    sql = re.sub(r"@(events|others)\b", lambda found: form.format(found[1]), template)
    if wrapper != "CTE":
        return sql
    read = [name for name in COLLECTIONS if f"@{name}" in template]
    tables = ", ".join(f"{name}_cte AS (SELECT * FROM {name})" for name in read)
    return f"WITH {tables}, {sql[5:]}" if sql.startswith("WITH ") else f"WITH {tables} {sql}"


class Query(NamedTuple):
    """A SELECT. ``columns``: the kind of each column. ``keys``: columns that identify a row."""

    sql: str
    columns: dict
    keys: tuple = ()
    is_ordered: bool = False


class Statements(Expressions):
    """Draws one statement over the given columns of the collections."""

    def __init__(self, rng, columns=COLUMNS):
        super().__init__(rng)
        self._columns = columns
        self._ctes = []
        self._qualified = {}

    def statement(self):
        shapes = {
            self._rows: 34,
            self._groups: 30,
            self._windows: 12,
            self._distinct: 5,
            self._distinct_on: 4,
            self._set_operation: 6,
            self._pivot: 3,
            self._unpivot: 2,
            self._unnest_in_select: 3,
            self._star: 1,
            self._star_over_using: 1,
            self._equal_keys: 2,
        }
        [shape] = self.rng.choices(list(shapes), list(shapes.values()))
        query = shape()
        if self._ctes:
            return query._replace(sql=f"WITH {', '.join(self._ctes)} {query.sql}")
        return query

    def _table(self, name="events", is_qualified=True):
        alias = self.name("t")
        qualified = _scope(f"{alias}.", self._columns, ("id",))
        scope = qualified if is_qualified else _scope("", self._columns, ("id",))
        self._qualified[scope] = qualified
        return f"@{name} AS {alias}", scope

    def _correlated(self, scope):
        """A value of an outer query, named so that a subquery's table does not hide it."""
        return self.any_value(self._qualified.get(scope, scope), 0, SORTABLE)

    def _source(self):
        """A FROM clause and its scope."""
        draw = self.rng.random()
        if draw < 0.55:
            return self._table(is_qualified=self.chance(0.2))
        if draw < 0.7:
            return self._derived()
        if draw < 0.85 and "items" in self._columns:
            return self._unnested()
        return self._joined()

    def _filtered(self):
        """FROM and WHERE, and their scope."""
        source, scope = self._source()
        draw = self.rng.random()
        if draw < 0.3:
            source += f" {self.note('WHERE')} {self.value(scope, BOOL, 2)}"
        elif draw < 0.37:
            source += f" WHERE {self._subquery_condition(scope)}"
        return f"FROM {source}", scope

    def _derived(self):
        """A subquery or CTE that renames, computes or aggregates values."""
        source, scope = self._table(is_qualified=False)
        form = self.note("derived rows", "derived rows", "derived groups", "derived window")
        if form == "derived groups":
            key = self.any_value(scope, 0, _GROUP_KEYS)
            values = [key, *(self.aggregate(scope) for _ in range(3))]
            source += " GROUP BY 1"
        else:
            whole = [one for one in scope.values if one.kind in {USER, HOME, ITEM, f"{ITEM}[]"}]
            values = [
                Value("id", INT),
                self.any_value(scope, 1),
                self.any_value(scope, 0, SORTABLE),
            ]
            values += self.rng.sample(whole, min(len(whole), 1))
            values += [self.window(scope)] if form == "derived window" else []
        items, columns = self._named(values)
        sql, alias = f"SELECT {items} FROM {source}", self.name("t")
        inner = _scope(f"{alias}.", columns, list(columns)[:1])
        if self.chance(0.6):
            return f"({sql}) AS {alias}", inner
        self._ctes.append(f"{alias} AS ({sql})")
        return alias, inner

    def _unnested(self):
        source, scope = self._table()
        lists = [one for one in scope.values if one.kind.endswith("[]")]
        chosen = self.rng.choice(lists + [one for one in lists if one.kind == f"{ITEM}[]"] * 4)
        element = Value(self.name("e"), chosen.kind[:-2])
        table = f"unnest({chosen.sql}) AS {self.name('t')}({element.sql})"
        self.note("unnest in FROM")
        source += self.rng.choice((f", {table}", f", {table}", f" LEFT JOIN {table} ON true"))
        key = f"{element.sql}.sku" if element.kind == ITEM else element.sql
        own = tuple(with_members(element))
        return source, Scope((*own * 4, *scope.values), (*scope.keys, key))

    def _joined(self):
        rng = self.rng
        left, outer = self._table()
        right, inner = self._table(rng.choice(("others", "others", "events")))
        both = Scope(outer.values + inner.values, outer.keys + inner.keys)
        side = rng.choice(("", "", "LEFT ", "RIGHT ", "FULL "))
        form = self.note("JOIN ON", "JOIN ON", "USING", "NATURAL", "ASOF", "SEMI/ANTI")
        kind = self.kind_in(outer, SORTABLE)
        first, second = self.value(outer, kind, 0), self.value(inner, kind, 0)
        if form == "JOIN ON":
            return f"{left} {side}JOIN {right} ON {first} {rng.choice('===<>')} {second}", both
        if form == "SEMI/ANTI":
            return (
                f"{left} {rng.choice(('SEMI', 'ANTI'))} JOIN {right} ON {first} = {second}",
                outer,
            )
        name = rng.choice([one for one in ("g", "n", "x", "m", "k", "ts") if one in self._columns])
        shared = Value(name, self._columns[name])
        if form == "USING":
            return f"{left} {side}JOIN {right} USING ({name})", both.plus(*[shared] * 8)
        alias = self.name("t")
        if form == "NATURAL":
            right = f"(SELECT {name}, id AS other_id FROM @others) AS {alias}"
            scope = Scope((*outer.values, *[shared] * 8), (*outer.keys, "other_id"))
            return f"{left} NATURAL {side}JOIN {right}", scope.plus(Value("other_id", INT))
        # ASOF picks any of the rows that have the same value, so only that value is read.
        key, kind = self.any_value(outer, 0, (INT, FLOAT, MIXED, SENT_TIME, SENT_TIME))
        right, inner = self._table("others")
        found = Value(self.value(inner, kind, 0), kind)
        join = f"ASOF {rng.choice(('', 'LEFT '))}JOIN {right}"
        condition = f"{key} {rng.choice(('>=', '>', '<=', '<'))} {found.sql}"
        return f"{left} {join} ON {condition}", outer.plus(*[found] * 20)

    def _subquery_condition(self, scope):
        source, inner = self._table(self.rng.choice(COLLECTIONS), self.chance(0.5))
        outer, kind = self._correlated(scope)
        value = self.value(inner, kind, 0)
        rest = f"FROM {source} WHERE {self.condition(inner, 1)}"
        form = self.note("IN subquery", "EXISTS", "ANY/ALL", "scalar subquery")
        negation = self.rng.choice(("", "", "NOT "))
        if form == "IN subquery":
            return f"{outer} {negation}IN (SELECT {value} {rest})"
        if form == "ANY/ALL":
            return f"{outer} {self.rng.choice(('> ANY', '<= ALL'))} (SELECT {value} {rest})"
        if form == "scalar subquery":
            return f"{outer} < (SELECT max({value}) {rest})"
        comparison = f"{value} {self.rng.choice('=<>')} {outer}"
        return f"{negation}EXISTS (SELECT {self.rng.choice('*1')} {rest} AND {comparison})"

    def _scalar_subquery(self, scope):
        self.note("scalar subquery")
        source, inner = self._table("others")
        outer, kind = self._correlated(scope)
        where = f" WHERE {self.value(inner, kind, 0)} <= {outer}" if self.chance(0.6) else ""
        if self.chance(0.5):
            value = self.aggregate(inner)
            return Value(f"(SELECT {value.sql} FROM {source}{where})", value.kind)
        value, order = self.any_value(inner, 0), self.total_order(inner)
        sql = f"(SELECT {value.sql} FROM {source}{where} ORDER BY {order} LIMIT 1)"
        return Value(sql, value.kind)

    def _named(self, values):
        names = [self.name("c") for _ in values]
        items = [f"{one.sql} AS {name}" for one, name in zip(values, names, strict=True)]
        return ", ".join(items), {name: one.kind for one, name in zip(values, names, strict=True)}

    def _finished(self, sql, columns, ties, hidden=None):
        """Perhaps adds ORDER BY and LIMIT. ``ties`` make the order total."""
        if self.chance(0.45):
            return Query(sql, columns)
        names = [name for name, kind in columns.items() if is_sortable(kind)]
        forms = ["ORDER BY alias", "ORDER BY ordinal"] * bool(names)
        forms += ["ORDER BY ALL"] * (len(names) == len(columns))
        forms += ["ORDER BY expression"] * 2 * bool(hidden)
        form = self.note(self.pick(forms))
        if form == "ORDER BY ALL":
            order = ["ALL" + self.rng.choice(("", " DESC"))]
        elif form == "ORDER BY expression":
            order = [hidden(), *ties]
        else:
            name = self.rng.choice(names)
            key = name if form == "ORDER BY alias" else str(list(columns).index(name) + 1)
            order = [key + self.direction(), *ties]
        sql += f" ORDER BY {', '.join(order)}"
        if self.chance(0.5):
            sql += f" {self.note('LIMIT')} {self.rng.choice(('1', '3', '5', '4 OFFSET 2'))}"
        return Query(sql, columns, is_ordered=True)

    def _rows(self):
        source, scope = self._filtered()
        values = [self.any_value(scope, 2) for _ in range(self.rng.randint(1, 2))]
        if self.chance(0.1):
            values.append(self._scalar_subquery(scope))
        items, columns = self._named(values)
        if self.chance(0.15):
            self.note("lateral alias")
            first = self.any_value(scope, 0)
            alias = self.name("c")
            aliased = Scope(tuple(with_members(Value(f"({alias})", first.kind))))
            more, later = self._named([self.any_value(aliased, 1)])
            items += f", {first.sql} AS {alias}, {more}"
            columns |= {alias: first.kind, **later}
        sql = f"SELECT {items} {source}"
        return self._finished(sql, columns, scope.keys, lambda: self.sort_key(scope))

    def _star(self):
        source, scope = self._table(is_qualified=False)
        stars = ["*", "* EXCLUDE (s)", "* REPLACE (n + 1 AS n)", "COLUMNS('^[a-n]$')"]
        star = self.note(*stars, *["id, u.*", "id, unnest(u.home)"] * ("u" in self._columns))
        sql = f"SELECT {star} FROM {source} ORDER BY {self.total_order(scope)} LIMIT 4"
        return Query(sql, {}, is_ordered=True)

    def _star_over_using(self):
        name = self.rng.choice([one for one in ("g", "n", "m", "ts") if one in self._columns])
        left = f"(SELECT {name}, id FROM @events) AS l"
        right = f"(SELECT id AS other_id, {name} FROM @others) AS r"
        side = self.rng.choice(("", "LEFT ", "RIGHT ", "FULL "))
        excluded = self.rng.choice((f"l.{name}", f"r.{name}", f"l.{name}, r.{name}"))
        self.note("EXCLUDE with USING")
        sql = f"SELECT * EXCLUDE ({excluded}) FROM {left} {side}JOIN {right} USING ({name})"
        return Query(sql, {})

    def _equal_keys(self):
        """Grouping sets over two aliases or two subquery columns that have one definition."""
        source, scope = self._filtered()
        key = self.any_value(scope, self.chance(0.3), _GROUP_KEYS)
        items, columns = self._named([key, key])
        names = ", ".join(columns)
        if self.note("equal aliases as keys", "equal columns as keys") == "equal columns as keys":
            items, source = names, f"FROM (SELECT {items} {source})"
        groups = f"{self.rng.choice(('ROLLUP', 'CUBE'))} ({names})"
        more, results = self._named([Value(f"grouping({names})", INT), Value("count(*)", INT)])
        return Query(f"SELECT {items}, {more} {source} GROUP BY {groups}", columns | results)

    def _groups(self):
        rng = self.rng
        source, scope = self._filtered()
        count = rng.choice((0, 0, 1, 1, 1, 2))
        keys = [self.any_value(scope, self.chance(0.3), _GROUP_KEYS) for _ in range(count)]
        if count == 1 and self.chance(0.1):
            keys = [self.any_value(scope, 0, (HOME, f"{TEXT}[]", f"{INT}[]"))]
        results = [self.aggregate(scope) for _ in range(rng.randint(1, 2))]
        if self.chance(0.25):
            self.note("expression of an aggregate")
            whole = Value(f"({results[0].sql})", results[0].kind)
            results[0] = self.any_value(Scope(tuple(with_members(whole))), 1)
            results.append(Value("count(*)", INT))
        items, columns = self._named(keys + results)
        sql = f"SELECT {items} {source}"
        if not keys:
            return Query(sql, columns)
        names = list(columns)[:count]
        written = ", ".join(one.sql for one in keys)
        forms = {
            "GROUP BY": written,
            "GROUP BY alias": ", ".join(names),
            "GROUP BY ordinal": ", ".join(map(str, range(1, count + 1))),
            "GROUP BY ALL": "ALL",
            "ROLLUP": f"ROLLUP ({written})",
        }
        form = self.note(*forms)
        sql += f" GROUP BY {forms[form]}"
        if self.chance(0.25):
            sql += f" {self.note('HAVING')} {self.condition(Scope((self.aggregate(scope),)), 1)}"
        if form == "ROLLUP" or not all(is_sortable(one.kind) for one in keys):
            return Query(sql, columns)

        def hidden():
            extreme = rng.choice(("min", "max"))
            return f"{extreme}({self.any_value(scope, 0, SORTABLE).sql}){self.direction()}"

        return self._finished(sql, columns, names, None if form == "GROUP BY ALL" else hidden)

    def _windows(self):
        source, scope = self._filtered()
        items, columns = self._named([Value(scope.keys[0], INT), self.window(scope)])
        sql = f"SELECT {items} {source}"
        if self.chance(0.2):
            sql += f" {self.note('QUALIFY')} {self.condition(Scope((self.window(scope),)), 1)}"
        return Query(sql, columns)

    def _distinct(self):
        source, scope = self._filtered()
        values = [self.any_value(scope, 1, _GROUP_KEYS) for _ in range(self.rng.randint(1, 2))]
        items, columns = self._named(values)
        sql = f"{self.note('SELECT DISTINCT')} {items} {source}"
        return self._finished(sql, columns, list(columns))

    def _distinct_on(self):
        source, scope = self._filtered()
        key = self.any_value(scope, 0, _GROUP_KEYS)
        items, columns = self._named([key, self.any_value(scope, 1), self.any_value(scope, 0)])
        order = f"{key.sql}{self.direction()}, {self.total_order(scope)}"
        sql = f"SELECT {self.note('DISTINCT ON')} ({key.sql}) {items} {source} ORDER BY {order}"
        return Query(sql, columns, is_ordered=True)

    def _set_operation(self):
        operator = self.note(
            *["UNION ALL"] * 3, "UNION", "EXCEPT", "INTERSECT", "EXCEPT ALL", "UNION ALL BY NAME"
        )
        source, scope = self._filtered()
        other, inner = self._table(self.rng.choice(COLLECTIONS), is_qualified=False)
        kinds = [one.kind for one in scope.values]
        kinds = [one for one in kinds if operator.startswith("UNION ALL") or is_groupable(one)]
        values = [self.any_value(scope, self.chance(0.3), kinds) for _ in range(2)]
        items, columns = self._named(values)
        second = [f"{self.value(inner, kind, 0)} AS {name}" for name, kind in columns.items()]
        second = second[::-1] if operator.endswith("BY NAME") else second
        sql = f"SELECT {items} {source} {operator} SELECT {', '.join(second)} FROM {other}"
        return self._read_again(sql, columns)

    def _read_again(self, sql, columns):
        """A query as it is, or inside a query that depends on the types of its columns."""
        scope = _scope("", columns, [name for name in columns if is_sortable(columns[name])])
        is_total = len(scope.keys) == len(columns)
        draw = self.rng.random()
        if draw < 0.35:
            return self._finished(sql, columns, scope.keys) if is_total else Query(sql, columns)
        if draw < 0.7 and is_total:
            items, columns = self._named([self.aggregate(scope)])
            return Query(f"SELECT {items} FROM ({sql})", columns)
        items, columns = self._named([self.any_value(scope, 1)])
        return Query(f"SELECT {items} FROM ({sql}) WHERE {self.condition(scope, 1)}", columns)

    def _pivot(self):
        source, scope = self._table(is_qualified=False)
        value = self.any_value(scope, 0, SORTABLE)
        names = ["min", "max", "count"] + ["sum", "avg"] * 2 * (value.kind in {INT, FLOAT, MIXED})
        name = self.rng.choice(names)
        kind = {"count": INT, "avg": FLOAT}.get(name, value.kind)
        on = self.rng.choice(["g", "u.home.city"] if "u" in self._columns else ["g"])
        listed = f" IN ('{WORDS[0]}', '{WORDS[1]}')" if self.chance(0.7) else ""
        if "." not in on + value.sql:  # DuckDB takes no paths here.
            body = f"{source} ON {on}{listed} USING {name}({value.sql}) GROUP BY b"
        else:
            inner = f"(SELECT b, {on} AS o, {value.sql} AS v FROM {source})"
            body = f"{inner} ON o{listed} USING {name}(v)"
        sql = f"SELECT b, {WORDS[0]}, {WORDS[1]} FROM ({self.note('PIVOT')} {body})"
        return self._read_again(sql, {"b": BOOL, WORDS[0]: kind, WORDS[1]: kind})

    def _unpivot(self):
        source, scope = self._table(is_qualified=False)
        first, kind = self.any_value(scope, 0, SORTABLE)
        inner = f"(SELECT id, {first} AS p, {self.value(scope, kind, 0)} AS q FROM {source})"
        body = f"{self.note('UNPIVOT')} {inner} ON p, q INTO NAME field VALUE amount"
        columns = {"id": INT, "field": TEXT, "amount": kind}
        return self._read_again(f"SELECT id, field, amount FROM ({body})", columns)

    def _unnest_in_select(self):
        source, scope = self._table(is_qualified=False)
        lists = [one.kind for one in scope.values if one.kind.endswith("[]")]
        value = self.any_value(scope, self.chance(0.4), lists + [f"{ITEM}[]"] * 3)
        self.note("unnest in the select list")
        sql = f"SELECT id, unnest({value.sql}) AS element FROM {source}"
        return self._read_again(sql, {"id": INT, "element": value.kind[:-2]})


def _scope(prefix, columns, keys):
    values = [Value(prefix + name, kind) for name, kind in columns.items()]
    reached = tuple(member for one in values for member in with_members(one))
    return Scope(reached, tuple(prefix + name for name in keys))
