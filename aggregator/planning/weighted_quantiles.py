"""Builds the SQL that computes exact quantiles from counts of values, with DuckDB's results.

A running sum of the counts gives each value its last rank in its group. The value at a rank is then
the least one whose running sum reaches it. The ranks are those that DuckDB chooses, and DuckDB
itself interpolates between two values, because its rounding depends on how it was compiled.
"""

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Final

from aggregator.planning.aggregate_splitter import NoSplitError
from aggregator.planning.finishing_sql import QueryText, Types, sql_item
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression, Function, Join, Select, Star

_NUMBER: Final = re.compile(
    r"U?(TINY|SMALL|BIG)INT|U?INTEGER|HUGEINT|(?P<kept>FLOAT|DOUBLE|DECIMAL\(\d+,\d+\))"
)
_INTERPOLATIONS_MAX: Final = 16
"""The work for each group grows with the square of their number."""
_WINDOW: Final = "(...)"
"""Stands for the window that all interpolations share."""
_SNAP: Final = 4 * 2.0**-52
"""DuckDB takes a rank for an integer if it is off by at most this share of the rows."""


@dataclass(frozen=True, slots=True)
class Quantile:
    """One call of ``median``, ``quantile_cont`` or ``quantile_disc``, and its result's column."""

    function: str
    column: str
    fractions: tuple[Decimal | float, ...] = (0.5,)
    is_list: bool = False
    descending: bool = False

    @classmethod
    def read(cls, call: Function, column: str, types: Types) -> tuple[Expression, Quantile]:
        """The argument of a call, and its description. Raises NoSplitError."""
        match call.labels, call.arguments, call.orders:
            case (), [value], [] if call.name == "median":
                return value, cls(call.name, column)
            case (), [value, fraction], []:
                descending = False
            case (), [fraction], [order] if call.name != "median":  # WITHIN GROUP
                value, descending = order.expression, order.direction == "DESC"
            case _:
                raise NoSplitError
        given = None if tree.column_names(fraction) else types.value_of(fraction)
        fractions: list[Decimal | float] = []
        for one in given if isinstance(given, list) else [given]:
            if not isinstance(one, int | float | Decimal) or not abs(float(one)) <= 1:
                raise NoSplitError
            descending = descending or math.copysign(1, one) < 0
            fractions.append(one.copy_abs() if isinstance(one, Decimal) else abs(float(one)))
        if not fractions:
            raise NoSplitError
        return value, cls(call.name, column, tuple(fractions), isinstance(given, list), descending)


@dataclass(slots=True)
class RankedValues:
    """The quantiles of the column ``value``. ``weight`` has its counts, or NULL where it is."""

    value: str
    weight: str
    sql_type: str
    quantiles: list[Quantile] = field(default_factory=list)

    def add(self, quantile: Quantile) -> None:
        """Adds a quantile. Raises NoSplitError if DuckDB's interpolation can't be repeated."""
        if quantile.function == "quantile_cont" and not _NUMBER.fullmatch(self.sql_type):
            raise NoSplitError
        self.quantiles.append(quantile)

    def list_fractions(self) -> tuple[float, ...]:
        """The fractions of all quantiles, in ascending order of the values."""
        return tuple(
            1 - float(fraction) if one.descending else float(fraction)
            for one in self.quantiles
            for fraction in one.fractions
        )

    @property
    def _total(self) -> str:
        return f"{self.value}_total"

    def add_ranks(self, rows: Select, keys: Sequence[str]) -> Select:
        """Adds to each row the running sum of the counts in its group, and their total."""
        window = f"{_partition_by(keys)} ORDER BY {self.value} ROWS BETWEEN UNBOUNDED PRECEDING"
        sums = [
            sql_item(f"(sum({self.weight}) OVER ({window} AND {end}))::BIGINT", name)
            for name, end in [
                (f"{self.value}_rank", "CURRENT ROW"),
                (self._total, "UNBOUNDED FOLLOWING"),
            ]
        ]
        return tree.select([Star(), *sums], tree.subquery_table(rows))

    def _value_at(self, rank: str, descending: bool = False) -> str:
        """The aggregate that finds the value at a rank, which starts at 1."""
        rank = f"{self._total} + 1 - ({rank})" if descending else rank
        return f"min({self.value}) FILTER (WHERE {self.value}_rank >= {rank})"

    def build_median(self) -> str:
        """The SQL of the median, as an aggregate."""
        low, high = (self._value_at(f"({self._total} + {one}) // 2") for one in (1, 2))
        middle = f"CASE WHEN max({self._total}) % 2 = 1 THEN [{low}] ELSE [{low}, {high}] END"
        return f"list_aggregate({middle}, 'median')"

    def build_discrete(self, fraction: Decimal | float, descending: bool) -> str:
        """The SQL of a discrete quantile, as an aggregate."""
        if isinstance(fraction, Decimal):
            numerator, denominator = fraction.as_integer_ratio()
            rank = f"({self._total}::HUGEINT * {numerator} + {denominator - 1}) // {denominator}"
        else:
            scaled = f"{self._total} * {_double(fraction)}"
            is_whole = f"abs({scaled} - round({scaled})) <= {self._total} * {_double(_SNAP)}"
            rank = f"CASE WHEN {is_whole} THEN round({scaled}) ELSE ceil({scaled}) END"
        return self._value_at(f"greatest({rank}, 1)", descending)

    def build_continuous(
        self, fraction: Decimal | float, descending: bool, name: str
    ) -> tuple[list[Expression], str]:
        """The aggregates that a continuous quantile needs, and the SQL that interpolates them."""
        number = _NUMBER.fullmatch(self.sql_type)
        sql_type = self.sql_type if number and number["kept"] else "DOUBLE"
        rank = f"({self._total} - 1) * {_double(fraction)}"
        low, high, share = f"{name}_low", f"{name}_high", f"{name}_share"
        aggregates = [
            sql_item(f"({self._value_at(f'floor({rank}) + 1', descending)})::{sql_type}", low),
            sql_item(f"({self._value_at(f'ceil({rank}) + 1', descending)})::{sql_type}", high),
            sql_item(f"max({rank} - floor({rank}))", share),
        ]
        filled = f"fill(CASE step WHEN 0 THEN {low} WHEN 2 THEN {high} END) OVER {_WINDOW}"
        unfilled = {
            "DOUBLE": f"{low} * (1 - {share}) + {high} * {share}",
            "FLOAT": f"({low} + ({high}::DOUBLE - {low}) * {share})::FLOAT",
        }.get(sql_type)
        if unfilled:  # `fill` skips infinity and NaN.
            filled = f"if(isfinite({low}) AND isfinite({high}), {filled}, {unfilled})"
        return aggregates, f"if({share} = 0, {low}, {filled})"


def add_quantiles(groups: Select, keys: Sequence[str], ranked: Sequence[RankedValues]) -> Select:
    """Adds the column of each quantile to a SELECT that groups ranked values by ``keys``."""
    items, helpers = [*groups.items], list[Expression]()
    interpolations: dict[str, str] = {}
    continuous: list[Expression] = []
    for values, one in _each_quantile(ranked):
        if one.function == "median":
            items.append(sql_item(values.build_median(), one.column))
        elif one.function != "quantile_cont":
            results = [values.build_discrete(each, one.descending) for each in one.fractions]
            items.append(sql_item(_join_results(results, one, f"max({values.weight})"), one.column))
        else:
            results = []
            for number, fraction in enumerate(one.fractions):
                name = f"{one.column}_{number}"
                results.append(f"any_value({name}) FILTER (WHERE part = {len(interpolations)})")
                needed, interpolations[name] = values.build_continuous(
                    fraction, one.descending, name
                )
                helpers += needed
            continuous.append(sql_item(_join_results(results, one, results[0]), one.column))
    if not continuous:
        return groups.replace(items=items)
    copies = _interpolate(groups.replace(items=[*items, *helpers]), keys, interpolations)
    columns = [*map(tree.column, keys)]
    others = [sql_item(f"any_value({one.alias})", one.alias) for one in items[len(keys) :]]
    return tree.select([*columns, *others, *continuous], tree.subquery_table(copies), None, columns)


def _interpolate(groups: Select, keys: Sequence[str], interpolations: Mapping[str, str]) -> Select:
    """Returns one row for each group and interpolation, whose number is in the column `part`.

    Only the window function `fill` interpolates as quantiles do, at a point that is not constant.
    It gets three rows: the lower value at 0, a gap at the share, and the higher value at 1.
    """
    if len(interpolations) > _INTERPOLATIONS_MAX:
        raise NoSplitError
    shares = ", ".join(f"{name}_share" for name in interpolations)
    order = f"CASE step WHEN 0 THEN 0 WHEN 1 THEN [{shares}][part + 1] ELSE 1 END"
    window = f"({_partition_by([*keys, 'part'])} ORDER BY {order})"
    filled = [sql_item(sql.replace(_WINDOW, window), name) for name, sql in interpolations.items()]
    steps = QueryText(f"SELECT i // 3 AS part, i % 3 AS step FROM range({3 * len(filled)}) r(i)")
    copies = Join(tree.subquery_table(groups), tree.subquery_table(steps), "INNER", "CROSS")
    return Select([Star(), *filled], copies, qualify=sql_item("step = 1", ""))


def _each_quantile(ranked: Sequence[RankedValues]) -> Iterator[tuple[RankedValues, Quantile]]:
    return ((values, one) for values in ranked for one in values.quantiles)


def _join_results(results: Sequence[str], quantile: Quantile, witness: str) -> str:
    """The only result, or the list of all. ``witness`` is NULL for a group without values."""
    if not quantile.is_list:
        return results[0]
    return f"CASE WHEN {witness} IS NOT NULL THEN [{', '.join(results)}] END"


def _partition_by(keys: Sequence[str]) -> str:
    return f"PARTITION BY {', '.join(keys)}" if keys else ""


def _double(number: Decimal | float) -> str:
    """A literal of the type DOUBLE. A decimal is converted as DuckDB converts a fraction."""
    if isinstance(number, Decimal):
        _, digits, exponent = number.as_tuple()
        number = float("".join(map(str, digits))) / float(10 ** -int(exponent))
    return f"{number:.17e}"
