"""Compiles expressions to steps, each of which computes a whole column.

All branches of a CASE are computed for all rows. So a step may fail on a row for which DuckDB would
skip it, which only means that DuckDB runs the statement.
"""

import math
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass
from operator import ge, le, not_
from typing import Any, Final, NamedTuple

import pyarrow as pa

from alder_common.evaluator import functions
from alder_common.evaluator.functions import (
    BIGINT,
    BOOLEAN,
    DECIMAL,
    DOUBLE,
    INTEGER,
    JSON,
    NULL,
    NUMBERS,
    VARCHAR,
    require,
)
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    And,
    Between,
    Case,
    Cast,
    Comparison,
    Conjunction,
    Constant,
    Expression,
    Function,
    Operator,
    Parameter,
    TypeName,
    When,
)

ARGUMENTS: Final = 0
"""The register that holds the text of each parameter, by name."""
_STEPS_MAX: Final = 400
_PATTERN_LENGTH_MAX: Final = 64
Values = Sequence[Any]


class Step(NamedTuple):
    """Fills the next register with ``function(*constants, *the contents of the registers)``."""

    function: Callable[..., Values]
    constants: tuple[Hashable, ...]
    registers: tuple[int, ...]


class Column(NamedTuple):
    """The values in a register, or only those at the positions in the register ``selection``.

    A constant has one value for all rows. ``is_input``: it is read directly from an input table.
    """

    kind: pa.DataType
    register: int
    selection: int | None = None
    is_constant: bool = False
    is_input: bool = False


class Steps:
    """The steps of a statement. The registers before ``first`` hold its inputs."""

    def __init__(self, first: int) -> None:
        self._first = first
        self.registers: dict[Step, int] = {}

    def add(self, function: Callable[..., Values], *registers: int, given: Values = ()) -> int:
        """Returns the register of a step's result. An equal step runs only once."""
        require(len(self.registers) < _STEPS_MAX)
        step = Step(function, tuple(given), registers)
        return self.registers.setdefault(step, self._first + len(self.registers))

    def add_range_check(self, register: int, kind: pa.DataType) -> int:
        """The register of the same values, once they are known to be in the range of their type."""
        bounds = functions.RANGES.get(kind)
        return self.add(check_range, register, given=bounds) if bounds else register


@dataclass(frozen=True, slots=True)
class Rows:
    """The rows at some point of a statement. Methods raise ValueError for what needs DuckDB.

    ``positions``: the register of the numbers of the rows. ``columns``: by their references, and by
    the expression of each group key, aggregate and window that has been computed.
    """

    steps: Steps
    positions: int
    columns: Mapping[Expression, Column]

    def take(self, index: int) -> Rows:
        """The rows at the positions in a register. A column is copied only when it is read."""
        columns = {}
        for key, column in self.columns.items():
            earlier = column.selection
            selection = index if earlier is None else self.steps.add(take, earlier, index)
            columns[key] = column._replace(selection=selection)
        return Rows(self.steps, self.steps.add(number_rows, index), columns)

    def read(self, column: Column) -> int:
        """The register that has a column's value for each row."""
        if column.is_constant:
            return self.steps.add(_repeat, column.register, self.positions)
        if column.selection is None:
            return column.register
        return self.steps.add(take, column.register, column.selection)

    def compile(self, node: Expression) -> Column:
        """Adds the steps that compute an expression."""
        if (column := self.columns.get(node := tree.named(node, ""))) is not None:
            return column
        match node:
            case Constant(kind, text):
                sql_type, value = _parse_literal(kind, text)
                register = self.steps.add(_constant, given=(sql_type, value))
                return Column(sql_type, register, is_constant=True)
            case Cast(Parameter(name), target, False):
                register = self.steps.add(_read_argument, ARGUMENTS, given=[name])
                return self.cast(Column(VARCHAR, register, is_constant=True), _type_of(target))
            case Cast(child, target):
                return self.cast(self.compile(child), _type_of(target))
            case Comparison(sign, left, right) if sign in functions.COMPARISONS:
                operands = self.unify(self.compile(left), self.compile(right))
                require(operands[0].kind in functions.ORDERED)
                return self._apply(_map_values, functions.COMPARISONS[sign], BOOLEAN, operands)
            case Between(value, low, high):
                operands = self.unify(*map(self.compile, (value, low, high)))
                require(operands[0].kind in functions.ORDERED)
                above = self._apply(_map_values, ge, BOOLEAN, operands[:2])
                below = self._apply(_map_values, le, BOOLEAN, operands[::2])
                return self._apply(_combine, False, BOOLEAN, [above, below])
            case Conjunction(terms):
                operands = [*map(self.condition, terms)]
                return self._apply(_combine, not isinstance(node, And), BOOLEAN, operands)
            case Case(branches, otherwise):
                results = [*(branch.result for branch in branches), otherwise]
                operands = self.unify(*map(self.compile, results))
                result = operands.pop()
                for branch, value in zip(reversed(branches), reversed(operands), strict=True):
                    choice = [self.condition(branch.condition), value, result]
                    result = self._apply(_map_rows, _choose, result.kind, choice)
                return result
            case Operator() if node.operands:
                return self._compile_operator(node)
        return self._compile_call(node)

    def condition(self, node: Expression) -> Column:
        """Like :meth:`compile`, for an expression that must be a boolean."""
        require((column := self.compile(node)).kind == BOOLEAN)
        return column

    def cast(self, column: Column, kind: pa.DataType) -> Column:
        """Converts a column. A value that does not convert is left to DuckDB, even by TRY_CAST."""
        # An input is cast to JSON only if a leaf has written it as JSON, so it needs no check.
        is_json = column.is_input and (column.kind, kind) == (VARCHAR, JSON)
        if column.kind in (kind, NULL) or is_json:
            return column._replace(kind=kind)
        require((column.kind, kind) in functions.CASTS)
        return self._apply(_map_values, functions.CASTS[column.kind, kind], kind, [column])

    def unify(self, *columns: Column) -> list[Column]:
        """Casts columns to their common type."""
        kinds = [column.kind for column in columns]
        common = [kind for kind in kinds if all(_casts_implicitly(one, kind) for one in kinds)]
        require(common and common[0] not in (NULL, DECIMAL))
        return [self.cast(column, common[0]) for column in columns]

    def _compile_operator(self, node: Operator) -> Column:
        operands = [*map(self.compile, node.operands)]
        kind = operands[0].kind
        match node.kind:
            case "NOT" if kind == BOOLEAN:
                return self._apply(_map_values, not_, BOOLEAN, operands)
            case "IS NULL" | "IS NOT NULL":
                return self._apply(_test_null, node.kind == "IS NULL", BOOLEAN, operands)
            case "IN" if kind in functions.ORDERED:
                return self._apply(_map_rows, _is_among, BOOLEAN, self.unify(*operands))
            case "COALESCE":
                operands = self.unify(*operands)
                return self._apply(_map_rows, _coalesce, operands[0].kind, operands)
        require(node.kind == "INDEX" and pa.types.is_list(kind))
        require(operands[1].kind in (INTEGER, BIGINT))
        return self._apply(_map_values, functions.element, kind.value_type, operands)

    def _compile_call(self, node: Expression) -> Column:
        name, arguments = tree.function_name(node), tree.arguments(node)
        require(node in (Function(name, arguments), Function(name, arguments, is_operator=True)))
        if name == "if" and len(arguments) == 3:
            return self.compile(Case((When(*arguments[:2]),), arguments[2]))
        operands = [*map(self.compile, arguments)]
        kinds = [column.kind for column in operands]
        literal = tree.string_value(arguments[-1]) if arguments else None
        if name == "struct_extract" and len(kinds) == 2 and pa.types.is_struct(kinds[0]):
            require(literal in kinds[0].names)
            return self._apply(_map_values, dict.get, kinds[0].field(literal).type, operands)
        if name == "string_split":  # With NULL as the separator, DuckDB keeps the whole string.
            require(literal)
        if name.endswith("~~"):  # Each pattern is compiled to a regular expression.
            require(literal is not None and len(literal) <= _PATTERN_LENGTH_MAX)
        if name == "list_contains":  # DuckDB returns false for NULL if the list is empty.
            require(arguments and isinstance(arguments[-1], Constant))
        # With a NULL, or with decimals but no DOUBLE, DuckDB chooses other types.
        require(NULL not in kinds and (DECIMAL not in kinds or DOUBLE in kinds))
        for wanted, result, function in functions.FUNCTIONS.get(name, ()):
            if len(kinds) == len(wanted) and all(
                map(_casts_implicitly, kinds, wanted, strict=True)
            ):
                operands = [*map(self.cast, operands, wanted, strict=True)]
                return self._apply(_map_values, function, result, operands)
        raise ValueError(f"the function {name} needs DuckDB")

    def _apply(
        self, step: Callable[..., Values], how: object, kind: pa.DataType, columns: Sequence[Column]
    ) -> Column:
        is_constant = all(column.is_constant for column in columns)
        registers = [column.register if is_constant else self.read(column) for column in columns]
        register = self.steps.add(step, *registers, given=[how])
        return Column(kind, self.steps.add_range_check(register, kind), is_constant=is_constant)


def _casts_implicitly(source: pa.DataType, target: pa.DataType) -> bool:
    if source in NUMBERS and target in NUMBERS:
        return NUMBERS.index(source) <= NUMBERS.index(target)
    widenings = (DECIMAL, DOUBLE), (functions.DATE, functions.TIMESTAMP)
    return source in (target, NULL) or (source, target) in widenings


def _type_of(node: TypeName) -> pa.DataType:
    name = node.name.upper()
    match node.parameters:
        case (TypeName(element, (), ()),) if name == "LIST":
            name = f"{element.upper()}[]"
        case parameters:
            require(not parameters)
    require(name in functions.TYPES and not node.qualifier)
    return functions.TYPES[name]


def _parse_literal(kind: str, text: str) -> tuple[pa.DataType, object]:
    if kind == "INTEGER" and abs(number := int(text)) < 1 << 63:
        require(number != -(1 << 31))  # Its type depends on how it was written.
        return INTEGER if abs(number) < 1 << 31 else BIGINT, number
    if kind == "NUMERIC" and functions.SHORT_DECIMAL.fullmatch(text):
        return DECIMAL, float(text) or 0.0  # A decimal has no negative zero.
    others = {"STRING": (VARCHAR, text), "BOOLEAN": (BOOLEAN, text == "true"), "NULL": (NULL, None)}
    require(kind in others)
    return others[kind]


def take(values: Values, index: Sequence[int | None]) -> Values:
    """The values at some positions. A position is None for a row that an outer join added."""
    return [None if position is None else values[position] for position in index]


def number_rows(values: Values) -> Values:
    """The positions of some rows."""
    return range(len(values))


def _constant(_: pa.DataType, value: object) -> Values:
    """The type keeps apart the steps for 1, 1.0 and true, which are equal in Python."""
    return [value]


def _repeat(value: list[Any], positions: Values) -> Values:
    return value * len(positions)


def _read_argument(name: str, arguments: Mapping[str, str]) -> Values:
    require(name in arguments)
    return [arguments[name]]


def check_range(low: float, high: float, values: Values) -> Values:
    """Raises ValueError for a value out of bounds, and for NaN."""
    if present := [*filter(None, values)]:  # All ranges include 0.
        require(low <= min(present) and max(present) <= high and not math.isnan(sum(present)))
    return values


def _map_values(function: Callable[..., Any], *columns: Values) -> Values:
    """Applies a function whose result is NULL if any argument is."""
    if not any(None in values for values in columns):
        return _map_rows(function, *columns)
    return [None if None in row else function(*row) for row in zip(*columns, strict=True)]


def _map_rows(function: Callable[..., Any], *columns: Values) -> Values:
    return [*map(function, *columns, strict=True)]


def _combine(deciding: bool, *columns: Values) -> Values:
    """OR if one true operand is ``deciding``, and AND if a false one is."""
    rows = zip(*columns, strict=True)
    return [deciding if deciding in row else None if None in row else not deciding for row in rows]


def _test_null(wanted: bool, values: Values) -> Values:
    return [(value is None) is wanted for value in values]


def _choose(condition: bool | None, value: object, otherwise: object) -> object:
    return value if condition else otherwise


def _coalesce(*values: object) -> object:
    return next((value for value in values if value is not None), None)


def _is_among(value: object, *options: object) -> bool | None:
    if value is not None and value in options:
        return True
    return None if value is None or None in options else False
