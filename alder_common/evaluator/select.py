"""Runs a SELECT over few rows without DuckDB, whose fixed cost would exceed all other work.

A statement is compiled once, for the schemas of its tables, to a list of steps over Python lists.
It may filter, join on equalities, group, use windows from the start of a partition, sort and limit.
DuckDB runs any statement that does more, has too many rows, or meets a value on which the results
might differ. So only DuckDB reports errors.

A table of a join is often the same object as in the last run. The steps that depend on nothing
else, such as the index of its keys, then keep their results.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import reduce
from itertools import accumulate, chain, compress, groupby, repeat
from operator import or_
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from alder.conversion.arrow_ipc import SQL_TYPE_KEY
from alder_common.evaluator import functions
from alder_common.evaluator.expressions import (
    ARGUMENTS,
    Column,
    Rows,
    Steps,
    Values,
    check_range,
    number_rows,
)
from alder_common.evaluator.functions import BIGINT, DOUBLE, HUGEINT, JSON, VARCHAR, require
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    Call,
    ColumnRef,
    Comparison,
    Constant,
    DerivedTable,
    Expression,
    FrameBound,
    Function,
    Join,
    Order,
    Query,
    Select,
    Star,
    TableRef,
    Window,
)

ROWS_MAX: Final = 1 << 12
BYTES_MAX: Final = 1 << 20
"""The limit for the input tables, and for the result."""
_COMPUTED_VALUES_MAX: Final = 48_000
"""Computing so many values takes about as long as starting again on a thread, in DuckDB."""
_READ_VALUES_MAX: Final = 100_000
_COLUMN_BYTES_MAX: Final = 32 << 20
_SQL_TYPES: Final = {kind: name for name, kind in functions.TYPES.items()}
_AS_NUMBERS: Final = {functions.DATE: pa.int32(), functions.TIMESTAMP: BIGINT, HUGEINT: BIGINT}
_STRINGS: Final = (pa.large_string(), pa.string_view(), pa.dictionary(pa.int32(), VARCHAR))
_FROM_START: Final = FrameBound("UNBOUNDED PRECEDING"), FrameBound("CURRENT ROW")
_Tables = Mapping[str, Rows]
"""The columns of a table have unqualified names."""
_Frames = Sequence[tuple[Sequence[int], Sequence[int]]]
"""For each group, its rows, and the lengths of those prefixes of the rows that get a result."""


class CompiledSelect:
    """Thread-safe. Raises ValueError if the statement needs DuckDB.

    ``schema`` is that of the result, with the SQL type of each field as metadata.
    """

    def __init__(self, query: Query, schemas: Mapping[str, pa.Schema]) -> None:
        steps = Steps(ARGUMENTS + 1 + len(schemas))
        tables = {
            name: _scan(steps, register, schema)
            for register, (name, schema) in enumerate(schemas.items(), ARGUMENTS + 1)
        }
        rows = _compile_query(query, tables)
        require(all(column.kind in _SQL_TYPES for column in rows.columns.values()))
        self.schema: Final = pa.schema(
            pa.field(
                tree.last_name(name),
                VARCHAR if column.kind == JSON else column.kind,
                metadata={SQL_TYPE_KEY: _SQL_TYPES[column.kind]},
            )
            for name, column in rows.columns.items()
        )
        registers = map(rows.read, rows.columns.values())
        self._outputs = [*zip(registers, self.schema.types, strict=True)]
        # These take little time for a row, so a join may look for partners in a larger table.
        cheap = _read_column, check_range, number_rows, _zip_rows, _index_rows
        # For each register, a bit for each of the inputs on which it depends.
        inputs = [1 << register for register in range(1 + len(schemas))]
        for step in steps.registers:
            inputs.append(reduce(or_, [inputs[source] for source in step.registers], 0))
        self._steps = [
            (*step, step.function in cheap, inputs[register])
            for step, register in steps.registers.items()
        ]
        self._last: Sequence[Any] = ()
        """The registers of the last run of a join."""

    def run(self, tables: Sequence[pa.Table], arguments: Mapping[str, str]) -> pa.Table | None:
        """``arguments``: each parameter as text. Returns None if DuckDB must run the statement."""
        size_bytes = sum([table.get_total_buffer_size() for table in tables])
        if size_bytes > BYTES_MAX or max(map(len, tables)) > ROWS_MAX:
            return None
        # A join may repeat the largest value in every row.
        if size_bytes * max(map(len, tables)) > _COLUMN_BYTES_MAX:
            size_bytes = max(_value_bytes_max(column) for table in tables for column in table)
        rows_max = min(
            _COMPUTED_VALUES_MAX // len(self._steps), _COLUMN_BYTES_MAX // (size_bytes + 1)
        )
        registers: list[Any] = [arguments, *tables]
        values_left, bytes_left, arrays = _READ_VALUES_MAX, BYTES_MAX, []
        pairs = enumerate(zip(registers, last := self._last, strict=False))
        changed = sum([1 << at for at, (now, then) in pairs if now is not then])
        try:
            for function, constants, sources, is_cheap, depends_on in self._steps:
                if last and not depends_on & changed:
                    registers.append(last[len(registers)])
                    continue
                inputs = [registers[source] for source in sources]
                registers.append(result := function(*constants, *inputs))
                values_left -= sum(map(len, inputs))
                if values_left < 0 or (len(result) > rows_max and not is_cheap):
                    return None
            for register, kind in self._outputs:
                arrays.append(pa.array(registers[register], kind))
                bytes_left -= arrays[-1].get_total_buffer_size()
                require(bytes_left >= 0)
        except ValueError, ArithmeticError:
            return None
        if len(tables) > 1:
            self._last = registers
        return pa.Table.from_arrays(arrays, schema=self.schema)


def _value_bytes_max(column: pa.ChunkedArray) -> int:
    """An upper bound for the size of a value, beyond that of a number."""
    if column.type == VARCHAR:
        return pc.max(pc.binary_length(column)).as_py() or 0
    is_number = pa.types.is_primitive(column.type) or column.type == HUGEINT
    return 0 if is_number else int(column.get_total_buffer_size())


def _scan(steps: Steps, table: int, schema: pa.Schema) -> Rows:
    columns = {}
    for position, field in enumerate(schema):
        kind = VARCHAR if field.type in _STRINGS else field.type
        require(kind in _AS_NUMBERS or _is_plain(kind))
        read_as = _AS_NUMBERS.get(kind, kind)
        if pa.types.is_list(kind):
            kind = functions.list_of(kind.value_type)
        elif kind == HUGEINT:
            kind = functions.WIDE_DECIMAL
        register = steps.add(_read_column, table, given=(position, read_as != field.type, read_as))
        if kind not in (functions.INTEGER, BIGINT):
            register = steps.add_range_check(register, kind)
        columns[tree.column(field.name)] = Column(kind, register, is_input=True)
    return Rows(steps, steps.add(number_rows, table), columns)


def _is_plain(kind: pa.DataType) -> bool:
    """True if Arrow converts values of this type to the Python values that steps expect."""
    if pa.types.is_list(kind) or pa.types.is_struct(kind):
        return all(_is_plain(kind.field(position).type) for position in range(kind.num_fields))
    return kind in (functions.BOOLEAN, functions.INTEGER, BIGINT, DOUBLE, VARCHAR)


def _compile_query(query: Query, tables: _Tables) -> Rows:
    if not isinstance(query, Select) or query.sample or query.groups_by_all:
        raise ValueError("only a plain SELECT is evaluated")
    for cte in query.ctes:
        require(not cte.column_aliases and cte.name.lower() not in map(str.lower, tables))
        tables = {**tables, cte.name: _compile_query(cte.query, tables)}
    rows = _compile_source(query.source, tables)
    items = query.items
    if items == [Star()] and not isinstance(query.source, Join):
        items = [name for name in rows.columns if len(tree.names_of(name)) == 1]
    names = [item.alias or tree.last_name(item) for item in items]
    require(all(names) and len({*map(str.lower, names)}) == len(names))
    orders = [one.replace(expression=_resolve(one.expression, items)) for one in query.orders]
    distinct = [_resolve(term, items) for term in query.distinct or ()]
    later = [*query.orders, *(query.distinct or ()), *filter(None, (query.having, query.qualify))]
    # These clauses have their own rules for whether a name means an alias or a column.
    aliases = {(item.alias.lower(),) for item in items}
    for column in tree.find_all(ColumnRef, *later):
        require(tuple(map(str.lower, column.names)) not in aliases)

    rows = _filter(rows, query.where)
    calls = tree.find_all(Function, *items, *later)
    calls = [call for call in calls if call.name in {*functions.AGGREGATES, "count_star"}]
    if calls or query.group_sets or query.having:
        require(not query.has_grouping_sets)
        keys = [_resolve(term, items) for term in query.groups]
        rows = _filter(_group(rows, keys, calls), query.having)
    windows = tree.find_all(Window, *items, *later)
    require(windows or not query.qualify)
    for window in windows:
        rows = _add_window(rows, window)
    rows = _sort(_filter(rows, query.qualify), orders)
    # Computing the items before the limit meets every error that DuckDB could report.
    columns = [rows.compile(item)._replace(is_input=False) for item in items]
    columns = [Column(one.kind, rows.read(one)) if one.is_constant else one for one in columns]
    result = replace(rows, columns=dict(zip(map(tree.column, names), columns, strict=True)))
    if query.distinct is not None:
        groups = rows.steps.add(_find_groups, rows.positions, *_keys(rows, distinct or items))
        result = result.take(rows.steps.add(_first_rows, groups))
    if limit := query.limit:
        bounds = [*map(rows.compile, (limit.offset or tree.integer(0), limit.count or tree.NULL))]
        require(all(one.is_constant and one.kind in functions.NUMBERS[:2] for one in bounds))
        require(not limit.is_percentage)
        registers = (bound.register for bound in bounds)
        result = result.take(rows.steps.add(_limit_rows, result.positions, *registers))
    return result


def _resolve(term: Expression, items: Sequence[Expression]) -> Expression:
    """A literal in GROUP BY or ORDER BY is the position of an item."""
    if not isinstance(term, Constant):
        return term
    require(term.kind == "INTEGER" and 0 < int(term.text) <= len(items))
    return items[int(term.text) - 1]


def _compile_source(source: TableRef, tables: _Tables) -> Rows:
    require(not (source.sample or source.column_aliases))
    match source:
        case BaseTable(name, ()) if name in tables:
            rows, alias = tables[name], source.alias or name
        case DerivedTable(query):
            rows, alias = _compile_query(query, tables), source.alias
        case Join(left, right, "INNER" | "LEFT", "REGULAR", Expression()) if not source.alias:
            return _join(source, _compile_source(left, tables), _compile_source(right, tables))
        case _:
            raise ValueError("this FROM clause needs DuckDB")
    qualified = {tree.column(alias, tree.last_name(key)): one for key, one in rows.columns.items()}
    return replace(rows, columns={**rows.columns, **qualified})


def _join(join: Join, *inputs: Rows) -> Rows:
    """Only qualified names remain, because others could be ambiguous."""
    left, right = (
        replace(
            rows, columns={key: one for key, one in rows.columns.items() if tree.names_of(key)[1:]}
        )
        for rows in inputs
    )
    require(left.columns.keys().isdisjoint(right.columns))
    steps, left_keys, right_keys = left.steps, [], []
    for term in tree.conjuncts(join.condition):
        if not isinstance(term, Comparison) or term.operator != "=":
            raise ValueError("this join condition needs DuckDB")
        sides = (term.left, term.right) if term.left in left.columns else (term.right, term.left)
        require(left.compile(sides[0]).kind == right.compile(sides[1]).kind)
        left_keys += _keys(left, sides[:1])
        right_keys += _keys(right, sides[1:])
    index = steps.add(_index_rows, *right_keys)
    partners = steps.add(
        _find_partners, index, steps.add(_zip_rows, *left_keys), given=[join.kind == "LEFT"]
    )
    left = left.take(steps.add(_repeat_for_partners, partners))
    right = right.take(steps.add(_flatten, partners))
    return replace(left, columns={**left.columns, **right.columns})


def _keys(rows: Rows, nodes: Sequence[Expression]) -> list[int]:
    """The registers of values to group by. Of 0.0 and -0.0, DuckDB might keep the other."""
    columns = [*map(rows.compile, nodes)]
    require(all(one.kind in functions.ORDERED and one.kind != DOUBLE for one in columns))
    return [*map(rows.read, columns)]


def _filter(rows: Rows, condition: Expression | None) -> Rows:
    if condition is None:
        return rows
    return rows.take(rows.steps.add(_true_rows, rows.read(rows.condition(condition))))


def _sort(rows: Rows, orders: Sequence[Order]) -> Rows:
    index = rows.positions
    for order in reversed(orders):
        require((column := rows.compile(order.expression)).kind in functions.ORDERED)
        how = order.direction == "DESC", order.nulls == "FIRST"
        index = rows.steps.add(_sort_rows, index, rows.read(column), given=how)
    return rows.take(index) if orders else rows


def _group(rows: Rows, keys: Sequence[Expression], calls: Sequence[Function]) -> Rows:
    steps, registers = rows.steps, _keys(rows, keys)
    groups = steps.add(_find_groups, rows.positions, *registers)
    known = {
        tree.named(key, ""): Column(
            rows.compile(key).kind, register, steps.add(_first_rows, groups)
        )
        for key, register in zip(keys, registers, strict=True)
    }
    frames = steps.add(_whole_frames, groups)
    for call in calls:
        require(not call.export_state)
        known[tree.named(call, "")] = _aggregate(rows, call, frames)
    return Rows(steps, steps.add(number_rows, groups), known)


def _add_window(rows: Rows, window: Window) -> Rows:
    """Also brings the rows into the order of the window, as DuckDB does."""
    require((window.start, window.end) == _FROM_START and window.units != "GROUPS")
    require(not (window.exclude or window.ignore_nulls or window.distinct))
    rows, steps = _sort(rows, window.window_orders), rows.steps
    groups = steps.add(_find_groups, rows.positions, *_keys(rows, window.partitions))
    # A frame ends with the last row that has the same values in these columns.
    peers = [rows.read(rows.compile(order.expression)) for order in window.window_orders]
    if window.units == "ROWS" or window.name == "row_number":
        peers = [rows.positions]
    column = _aggregate(rows, window, steps.add(_running_frames, groups, *peers))
    rows = rows.take(steps.add(_flatten, groups))
    return replace(rows, columns={**rows.columns, tree.named(window, ""): column})


def _aggregate(rows: Rows, call: Call, frames: int) -> Column:
    name, arguments = call.name, call.arguments
    if name in ("count", "count_star", "row_number") and not (arguments or call.distinct):
        require(name != "row_number" or not call.filter)
        name, arguments = "count", (tree.TRUE,)
    require(name in functions.AGGREGATES and len(arguments) == 1)
    require(not (call.orders or call.labels or call.qualifier))
    column = rows.compile(tree.when(call.filter, arguments[0]) if call.filter else arguments[0])
    require(column.kind in (functions.NUMBERS if name in ("sum", "avg") else functions.ORDERED))
    sum_type = DOUBLE if column.kind == DOUBLE else HUGEINT
    kind = {"count": BIGINT, "avg": DOUBLE, "sum": sum_type}.get(name, column.kind)
    register = rows.steps.add(_reduce, rows.read(column), frames, given=(name, call.distinct))
    return Column(kind, rows.steps.add_range_check(register, kind))


def _read_column(position: int, needs_cast: bool, kind: pa.DataType, table: pa.Table) -> Values:
    column = table.column(position)
    values: Values = (column.cast(kind) if needs_cast else column).to_pylist()
    return values


def _true_rows(conditions: Values) -> Values:
    return [*compress(range(len(conditions)), conditions)]


def _sort_rows(descending: bool, nulls_first: bool, index: Values, values: Values) -> Values:
    """Keeps the order of rows with equal values."""
    nulls = [row for row in index if values[row] is None]
    others = [row for row in index if values[row] is not None]
    others.sort(key=values.__getitem__, reverse=descending)
    return nulls + others if nulls_first else others + nulls


def _limit_rows(positions: Values, offset: Values, count: Values) -> Values:
    require(None not in (*offset, *count) and min(*offset, *count) >= 0)
    require(max(*offset, *count) <= 1 << 62)
    return positions[offset[0] : offset[0] + count[0]]


def _zip_rows(*columns: Values) -> Values:
    """The key of each row: its value, or a tuple of several."""
    return columns[0] if len(columns) == 1 else [*zip(*columns, strict=True)]


def _rows_by_key(*columns: Values) -> dict[Any, list[int]]:
    rows: dict[Any, list[int]] = defaultdict(list)
    for row, key in enumerate(_zip_rows(*columns)):
        rows[key].append(row)
    return rows


def _index_rows(*columns: Values) -> Any:
    """The rows of each key that has no NULL."""
    index = _rows_by_key(*columns)
    if len(columns) > 1:
        return {key: rows for key, rows in index.items() if None not in key}
    index.pop(None, None)
    return index


def _find_partners(keeps_left: bool, index: Mapping[Any, Values], keys: Values) -> Values:
    """For each row, the rows of the other table with its key."""
    partners = [*map(index.get, keys, repeat((None,) if keeps_left else ()), strict=False)]
    require(sum(map(len, partners)) <= _COMPUTED_VALUES_MAX)
    return partners


def _repeat_for_partners(partners: Values) -> Values:
    return [row for row, others in enumerate(partners) for _ in others]


def _find_groups(positions: Values, *keys: Values) -> Values:
    """The rows of each group. Without keys there is one group, even if it is empty."""
    return [*_rows_by_key(*keys).values()] if keys else [positions]


def _first_rows(groups: Values) -> Values:
    return [rows[0] for rows in groups]


def _flatten(groups: Values) -> Values:
    return [*chain.from_iterable(groups)]


def _whole_frames(groups: Values) -> _Frames:
    return [(rows, [len(rows)]) for rows in groups]


def _running_frames(groups: Values, *peers: Values) -> _Frames:
    frames = []
    for rows in groups:
        ends: list[int] = []
        for _, equal in groupby(rows, lambda row: [values[row] for values in peers]):
            count = len([*equal])
            ends += [len(ends) + count] * count
        frames.append((rows, ends))
    return frames


def _reduce(name: str, is_distinct: bool, values: Values, frames: _Frames) -> Values:
    results = []
    for rows, ends in frames:
        present = [values[row] for row in rows if values[row] is not None]
        by_count = functions.AGGREGATES[name]([*dict.fromkeys(present)] if is_distinct else present)
        if len(ends) == 1:
            results.append(by_count[-1])
        else:
            counts = [*accumulate([values[row] is not None for row in rows], initial=0)]
            results += [by_count[counts[end]] for end in ends]
    return results
