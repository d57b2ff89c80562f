"""Generates typed expressions over the values that are in scope."""

from functools import cache
from typing import NamedTuple

from equivalence import data
from equivalence.data import (
    ANY_TIME,
    BOOL,
    DATE,
    FLOAT,
    INT,
    INTERVAL,
    ITEM,
    MEMBERS,
    MIXED,
    SENT_TIME,
    TEXT,
    TIME,
)
from equivalence.functions import BY_ANOTHER, SMALL, call, catalog

SORTABLE = (INT, FLOAT, FLOAT, MIXED, MIXED, TEXT, TEXT, SENT_TIME, SENT_TIME, TIME)
COMPARABLE = (*SORTABLE, ANY_TIME)
COERCED_INTEGER_SHARE = 0.025
"""How often a parameter that takes only integers gets a number without an integer type."""

_NARROWER = {
    FLOAT: (INT,),
    MIXED: (INT, FLOAT),
    TIME: (SENT_TIME,),
    ANY_TIME: (SENT_TIME, SENT_TIME, TIME),
}
_LITERALS = {
    INT: ("1", "2", "9", "10", "25"),
    FLOAT: ("0.5", "2.5", "9.5", "10", "12"),
    MIXED: ("2.5", "7", "10", "37.25"),
    TEXT: ("'a'", "'ann'", "'Bob'", "'b'", "'a b'"),
    BOOL: ("true", "false"),
    DATE: ("DATE '2026-03-01'",),
    INTERVAL: ("INTERVAL 1 HOUR", "INTERVAL 90 MINUTE", "INTERVAL 1 DAY"),
    TIME: ("TIMESTAMP '2026-03-01 00:00:00'", "TIMESTAMPTZ '2026-02-28 23:30:00.5+01'"),
}
_COMPARISONS = ("=", "<>", "<", "<=", ">", ">=", "IS DISTINCT FROM", "IS NOT DISTINCT FROM")
_ORDER_SENSITIVE = {"first", "last", "any_value", "arbitrary", "mode", "list", "array_agg"}
_ORDER_SENSITIVE |= {"string_agg", "group_concat", "listagg"}
_COMMON_AGGREGATES = ("min", "max", "sum", "avg", "count", "list", "arg_max", "arg_min")
_COMMON_SCALARS = ("+", "-", "*", "lower", "len", "date_trunc", "hour", "list_extract")
_SMALL_FIELDS = ("n", "age", "floor", "id")


class DeadEndError(Exception):
    """The scope has no value of a kind that is needed. The statement is drawn again."""


class Value(NamedTuple):
    """An expression and its kind."""

    sql: str
    kind: str


class Scope(NamedTuple):
    """The values that expressions can read, and expressions that order the rows totally."""

    values: tuple
    keys: tuple = ()

    def plus(self, *values):
        return Scope((*self.values, *values), self.keys)


def with_members(value):
    """Yields a value, and the members and first elements that a path reaches from it."""
    yield value
    for name, kind in MEMBERS.get(value.kind, {}).items():
        yield from with_members(Value(f"{value.sql}.{name}", kind))
    if value.kind == f"{ITEM}[]":
        yield from with_members(Value(f"{value.sql}[1]", ITEM))


class Expressions:
    """Draws expressions. ``used`` collects the names of their functions and constructs."""

    def __init__(self, rng):
        self.rng = rng
        self.used = set()
        self.tie_breakers = {}
        """For each call that may pick any of several rows, two calls that pick opposite ones."""
        self._names = 0

    def chance(self, share):
        return self.rng.random() < share

    def note(self, *constructs):
        """Chooses one of the constructs, and records it."""
        construct = self.rng.choice(constructs)
        self.used.add(construct)
        return construct

    def name(self, prefix):
        self._names += 1
        return f"{prefix}{self._names}"

    def kind_in(self, scope, kinds):
        """One of the kinds, for which the scope has a value."""
        present = {one.kind for one in scope.values}
        present |= {TIME} if SENT_TIME in present else set()
        return self.pick([one for one in kinds if one in present])

    def pick(self, choices):
        if not choices:
            raise DeadEndError
        return self.rng.choice(choices)

    def any_value(self, scope, depth, kinds=None):
        """An expression of one of the kinds, or of any kind."""
        if kinds is not None:
            kind = self.kind_in(scope, kinds)
        elif depth and self.chance(0.6):
            # By name, so that a function with a rare result type is as likely as any other.
            kind = self.rng.choice(_result_kinds("scalar"))
            return Value(self._scalar(scope, kind, depth), kind)
        else:
            kind = self.rng.choice(scope.values).kind
        return Value(self.value(scope, kind, depth), kind)

    def value(self, scope, kind, depth):
        """An expression of a kind, or of a narrower kind."""
        if kind in _NARROWER and self.chance(0.7 if kind == ANY_TIME else 0.25):
            kind = self.rng.choice(_NARROWER[kind])
        draw = self.rng.random()
        if depth <= 0 or draw < 0.3:
            return self._leaf(scope, kind)
        if kind == BOOL and draw < 0.8:
            return self.condition(scope, depth)
        if draw < 0.42 and kind != ANY_TIME:
            return self._conditional(scope, kind, depth - 1)
        if draw < 0.65 and kind.endswith("[]"):
            return self._lambda(scope, kind, depth - 1)
        if draw < 0.5:
            return self._special_form(scope, kind, depth - 1)
        return self._scalar(scope, kind, depth)

    def condition(self, scope, depth):
        """A predicate."""
        rng, inner = self.rng, depth - 1
        form = self.note(*["comparison"] * 5, "BETWEEN", "IN list", "IS NULL", "LIKE", "AND/OR")
        if form == "AND/OR":
            left, right = self.condition(scope, inner), self.value(scope, BOOL, inner)
            return f"({left} {rng.choice(('AND', 'OR', 'AND NOT'))} {right})"
        if form == "IS NULL":
            return f"({self.any_value(scope, 0).sql} IS {rng.choice(('', 'NOT '))}NULL)"
        if form == "LIKE":
            pattern = rng.choice(("LIKE 'a%'", "ILIKE '%b'", "NOT LIKE '_n%'", "SIMILAR TO 'a.*'"))
            return f"({self.value(scope, TEXT, inner)} {pattern})"
        left, kind = self.any_value(scope, inner, COMPARABLE)
        first, second = (self._operand(scope, kind, inner) for _ in range(2))
        if form == "BETWEEN":
            return f"({left} BETWEEN {first} AND {second})"
        if form == "IN list":
            test = rng.choice(("IN ({}, {})", "NOT IN ({}, {})"))
            return f"({left} {test.format(first, second)})"
        return f"({left} {rng.choice(_COMPARISONS)} {first})"

    def sort_key(self, scope, depth=1):
        return self.any_value(scope, depth * self.chance(0.3), SORTABLE).sql + self.direction()

    def direction(self):
        return self.rng.choice(("", "", " DESC", " DESC", " NULLS FIRST", " DESC NULLS FIRST"))

    def total_order(self, scope):
        return ", ".join([self.sort_key(scope), *scope.keys])

    def aggregate(self, scope):
        """A call of an aggregate, with a total order if its result depends on the order."""
        function = self._aggregate_function(scope)
        name = function.name
        arguments = self._arguments(scope, function, self.chance(0.3))
        inside = after = ""
        if name in _ORDER_SENSITIVE or (BY_ANOTHER.fullmatch(name) and self.chance(0.5)):
            self.note("ordered aggregate")
            inside = f" ORDER BY {self.total_order(scope)}"
        elif name in {"count", "sum", "avg", "min", "max"} and self.chance(0.25):
            kind = function.parameters[0]
            if kind == MIXED:
                arguments[0] = self.value(scope, FLOAT, 0)
            if kind == MIXED or is_groupable(kind):
                arguments[0] = f"{self.note('DISTINCT')} {arguments[0]}"
        if self.chance(0.15):
            after = f" {self.note('FILTER')} (WHERE {self.condition(scope, 1)})"
        if BY_ANOTHER.fullmatch(name) and not inside:
            self.tie_breakers[call(name, arguments)] = [
                call(name, arguments, f" ORDER BY [{arguments[0]}] {one}")
                for one in ("ASC", "DESC")
            ]
        return Value(call(name, arguments, inside) + after, function.result)

    def window(self, scope):
        """A call of a window function, or of an aggregate over a frame."""
        rng = self.rng
        partition = ""
        if self.chance(0.5):
            kinds = [one for one in SORTABLE if is_groupable(one)]
            partition = f"PARTITION BY {self.any_value(scope, 0, kinds).sql} "
        if self.chance(0.45):
            function = self._function("window", scope)
            has_peers = "rank" in function.name or function.name == "cume_dist"
            over = self.sort_key(scope) if has_peers else self.total_order(scope)
        else:
            function = self._aggregate_function(scope)
            is_sensitive = function.name in _ORDER_SENSITIVE or BY_ANOTHER.fullmatch(function.name)
            if is_sensitive or self.chance(0.4):
                end = rng.choice(("CURRENT ROW", "1 FOLLOWING"))
                over = (
                    f"{self.total_order(scope)} {self.note('ROWS')} BETWEEN 2 PRECEDING AND {end}"
                )
            else:
                key, kind = self.any_value(scope, 0, (INT, FLOAT, MIXED, SENT_TIME))
                width = "INTERVAL 2 HOUR" if kind == SENT_TIME else rng.choice(("2", "10"))
                start = rng.choice((width, width, "UNBOUNDED"))
                frame = f"{self.note('RANGE')} BETWEEN {start} PRECEDING AND CURRENT ROW"
                over = f"{key}{rng.choice(('', ' DESC'))} {frame}"
        arguments = self._arguments(scope, function, 0)
        if function.name in {"lag", "lead"} and function.parameters[2:] in {(FLOAT,), (MIXED,)}:
            # DuckDB rounds the default if the value is an integer there, as it is not in Alder.
            arguments[0] = f"coalesce({arguments[0]}, NULL::DOUBLE)"
        called = call(function.name, arguments)
        return Value(f"{called} OVER ({partition}ORDER BY {over})", function.result)

    def _leaf(self, scope, kind):
        for kinds in ((kind,), _NARROWER.get(kind, ())):
            found = [one.sql for one in scope.values if one.kind in kinds]
            if found:
                return self.rng.choice(found)
        if kind.endswith("[]"):
            self.note("list literal")
            return f"[{self._leaf(scope, kind[:-2])}, {self._leaf(scope, kind[:-2])}]"
        return self.pick(_LITERALS.get(kind))

    def _operand(self, scope, kind, depth):
        """The other side of a comparison."""
        if self.chance(0.45):
            return self.value(scope, kind, depth)
        if kind == SENT_TIME and self.chance(0.5):
            return f"'{data.spelled(self.rng.choice(data.INSTANTS), self.rng.randrange(3))}'"
        return self.rng.choice(_LITERALS.get(kind, _LITERALS[TIME]))

    def _conditional(self, scope, kind, depth):
        first = self.value(scope, kind, depth)
        is_literal = kind in _LITERALS and self.chance(0.4)
        second = self.rng.choice(_LITERALS[kind]) if is_literal else self.value(scope, kind, 0)
        form = self.note("CASE", "coalesce", "ifnull", "simple CASE", "CASE without ELSE")
        if form == "simple CASE":
            subject, compared = self.any_value(scope, 0, SORTABLE)
            when = self._operand(scope, compared, 0)
            return f"(CASE {subject} WHEN {when} THEN {first} ELSE {second} END)"
        if form.startswith("CASE"):
            otherwise = f" ELSE {second}" if form == "CASE" else ""
            return f"(CASE WHEN {self.condition(scope, depth)} THEN {first}{otherwise} END)"
        return f"{form}({first}, {second})"

    def _special_form(self, scope, kind, depth):
        """Syntax that is not a call of a function in the catalog."""
        forms = {
            INT: [("extract(hour FROM {})", ANY_TIME)],
            FLOAT: [("CAST({} AS DOUBLE)", MIXED), ("TRY_CAST({} AS DOUBLE)", MIXED)],
            TEXT: [("CAST({} AS VARCHAR)", INT), ("CAST({} AS VARCHAR)", TEXT)],
            DATE: [("CAST({} AS DATE)", ANY_TIME)],
            TIME: [
                ("CAST({} AS TIMESTAMPTZ)", ANY_TIME),
                ("({} AT TIME ZONE 'Asia/Tokyo')", SENT_TIME),
            ],
        }.get(kind, [])
        if kind != ANY_TIME and not kind.endswith("[]"):
            forms += [("({})[1]", f"{kind}[]"), ("({})[-1]", f"{kind}[]")]
            forms += [("struct_pack(f := {}).f", kind)]
        if kind in {INT, FLOAT, MIXED} and self.chance(0.25):
            name = self.note(*[one for one in catalog()["lambda"][""] if "reduce" in one])
            return f"{name}({self.value(scope, f'{kind}[]', depth)}, lambda p, q: p + q)"
        for owner, members in MEMBERS.items():
            if any(one.kind == owner for one in scope.values):
                forms += [(f"({{}})['{key}']", owner) for key in members if members[key] == kind]
        if not forms:
            return self._leaf(scope, kind)
        form, argument = self.rng.choice(forms)
        self.note(form)
        return form.format(self.value(scope, argument, depth))

    def _lambda(self, scope, kind, depth):
        name = self.note(*[one for one in catalog()["lambda"][""] if "reduce" not in one])
        lists = [one.kind for one in scope.values if one.kind.endswith("[]")]
        source = kind if "filter" in name or not lists else self.rng.choice(lists)
        variable = self.name("v")
        own = list(with_members(Value(variable, source[:-2])))
        inner = Scope((*own * 3, *self.rng.sample(scope.values, min(3, len(scope.values)))))
        if "filter" in name:
            body = self.condition(inner, 1)
        else:
            body = self.value(inner, kind[:-2], self.chance(0.5))
        return f"{name}({self.value(scope, source, depth)}, lambda {variable}: {body})"

    def _scalar(self, scope, kind, depth):
        by_name = catalog()["scalar"].get(kind)
        if not by_name:
            return self._leaf(scope, kind)
        common = [one for one in _COMMON_SCALARS if one in by_name]
        name = self.note(*common if common and self.chance(0.2) else by_name)
        function = self.rng.choice(by_name[name])
        made = call(name, self._arguments(scope, function, depth - 1))
        # The order of these lists is that of a hash table.
        is_unordered = name.endswith(("_distinct", "_intersect"))
        return f"list_sort({made})" if is_unordered else made

    def _aggregate_function(self, scope):
        return self._function("aggregate", scope, _COMMON_AGGREGATES if self.chance(0.5) else ())

    def _function(self, group, scope, names=()):
        by_name = _by_name(group)
        present = {one.kind for one in scope.values} | {SMALL, MIXED, ANY_TIME, BOOL}
        overloads = by_name[self.note(*names or by_name)]
        return self.pick(
            [
                one
                for one in overloads
                if all(isinstance(kind, tuple) or kind in present for kind in one.parameters)
            ]
        )

    def _arguments(self, scope, function, depth):
        made = []
        for kind in function.parameters:
            if isinstance(kind, tuple):
                made.append(self.rng.choice(kind))
            elif kind == SMALL:
                made.append(self._small(scope, function.name))
            elif made and kind in _LITERALS and self.chance(0.3):
                made.append(self.rng.choice(_LITERALS[kind]))
            else:
                made.append(self.value(scope, kind, depth))
        if function.name.endswith("_resize") and function.parameters[2:] in {(FLOAT,), (MIXED,)}:
            # DuckDB rounds the padding if the list has integers there, as it does not in Alder.
            made[0] = f"list_concat({made[0]}, []::DOUBLE[])"
        return made

    def _small(self, scope, function):
        is_coerced = function not in {"//", "divide"} and self.chance(COERCED_INTEGER_SHARE)
        names = data.COERCED_INTEGERS if is_coerced else _SMALL_FIELDS
        found = [one.sql for one in scope.values if one.sql.rpartition(".")[2] in names]
        if not found or (not is_coerced and self.chance(0.6)):
            return self.rng.choice(("1", "2", "3"))
        if is_coerced:
            self.note("coerced integer argument")
            return self.rng.choice(found)
        return f"{self.rng.choice(found)}::INTEGER"


def is_groupable(kind):
    """False if equal values may have been sent in different forms."""
    return kind.removesuffix("[]") not in {MIXED, ANY_TIME, data.USER, ITEM, data.MAKER}


def is_sortable(kind):
    return kind.removesuffix("[]") not in {ANY_TIME, *MEMBERS}


@cache
def _by_name(group):
    found = {}
    for by_name in catalog()[group].values():
        for name, overloads in by_name.items():
            found.setdefault(name, []).extend(overloads)
    return found


@cache
def _result_kinds(group):
    return [kind for kind, by_name in catalog()[group].items() for _ in by_name]
