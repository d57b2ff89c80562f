"""Binds expressions: resolves their names and coerces their operands, from the inside out."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from aggregator.binding import ambiguous_names, dotted_keys, functions, postgres, subqueries
from aggregator.binding.case_twins import check_case_in_subquery
from aggregator.binding.collections import CollectionTable
from aggregator.binding.query import Outputs
from aggregator.binding.scope import BoundColumn, Column, Found, Scope, unknown_column
from aggregator.functions.allowed import CURRENT_USER
from aggregator.statement import instants, reader_values
from aggregator.statement.access import leading_keys, steps
from aggregator.statement.checked import Checked, without_checks
from aggregator.statement.guards import Overwrite
from aggregator.statement.instants import Instant
from aggregator.statement.placeholders import Placeholder
from aggregator.statement.scope import CLOCK_COLUMNS
from aggregator.statement.security import CLOCK, is_volatile, reads_clock, with_utc_clock
from aggregator.statement.table_name import is_default_schema
from aggregator.statement.templates import fill_template
from aggregator.values import (
    casts,
    coercions,
    comparisons,
    followed_calls,
    followed_limits,
    nested,
    time_zones,
    types,
)
from aggregator.values.bounds import refuse_exclusion
from aggregator.values.types import Kind
from aggregator.values.value import Value
from alder.catalog import paths, sql_types
from alder.common_errors import unsupported
from alder.errors import AlderError, Reason
from alder_common.sql import text_times
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    Between,
    Call,
    Case,
    Cast,
    Collate,
    ColumnRef,
    Comparison,
    Conjunction,
    Constant,
    Expression,
    Lambda,
    Operator,
    Or,
    Position,
    Star,
    Subquery,
    When,
)

_EMPTY_JSON: Final = {"[]": types.list_of(types.NULL), "{}": types.struct_of({})}
_LITERALS: Final = {
    "INTEGER": types.NUMBER,
    "NUMERIC": types.NUMBER,
    "BOOLEAN": types.BOOLEAN,
    "NULL": types.NULL,
    "TIMESTAMP": types.TIMESTAMP,
    "DATE": types.TIMESTAMP,
}
_KEYWORDS: Final = {name: CLOCK[name] for name in CLOCK_COLUMNS} | dict.fromkeys(
    ("current_catalog", "current_role", "current_schema", "session_user", "user"),
    "VARCHAR",
)
"""The functions that SQL writes without parentheses, and their types."""


class Expressions:
    """Binds the expressions of one statement. All methods raise AlderError."""

    def __init__(self, outputs: Outputs, query: subqueries.BindQuery) -> None:
        self.outputs = outputs
        self.context = outputs.context
        self._reals_bound = 0
        """Counts the bound expressions that are, or are computed from, a table's ``real``."""
        self.query = query

    def value(self, node: Expression, scope: Scope) -> Value:
        """The bound expression, without its alias."""
        return self.column(node, scope).value

    def column(self, node: Expression, scope: Scope) -> Column:
        """The bound expression, with the name of the column if it is one; else the name is ""."""
        self.context.spend(4)
        reals_before = self._reals_bound
        if isinstance(node, ColumnRef) or tree.operands(node, "MEMBER", "INDEX"):
            found = self._access(node, scope)
        elif isinstance(node, BoundColumn):
            found = node.column
        elif isinstance(node, Position):
            found = _by_position(node.index, scope)
        else:
            outer = self.outputs.bindings.ambiguities.outer
            earlier, found = len(outer), Column("", self._value(tree.named(node, ""), scope))
            if len(outer) > earlier and ambiguous_names.is_correlation(node, scope):
                del outer[earlier:]
        if self.context.overrides_zone and reads_clock([found.value.node]):
            in_utc = with_utc_clock(found.value.node)
            found = replace(found, value=Value(in_utc, self.context.engine_type(in_utc)))
        known = found.value.type
        if self._reals_bound > reals_before and known.kind is Kind.NUMBER:
            known = replace(known, is_from_real=True)
            found = replace(found, value=replace(found.value, type=known))
        if known.is_from_real or known.innermost.is_table_real:
            self._reals_bound += 1
        key = _key(found.value, scope)
        return found if key is None else replace(found, value=key)

    def condition(self, node: Expression, scope: Scope) -> Expression:
        """The bound expression as a boolean."""
        return coercions.boolean(self.forgiving(node, scope))

    def forgiving(self, node: Expression, scope: Scope) -> Value:
        """Binds an expression whose NULLs the statement handles, so coercions may give NULL."""
        if self.context.guarded_coercions is None:
            return self.value(node, scope)
        with self.context.guarding(None):
            return self.value(node, scope)

    def _overwrite(self, node: Overwrite, scope: Scope) -> Value:
        guarded: list[Expression] = []
        with self.context.guarding(guarded):
            new = self.value(node.new, scope).node
        if not guarded:
            return Value(tree.TRUE, types.BOOLEAN)
        has_value = tree.operation("IS NOT NULL", coercions.presence(self.value(node.old, scope)))
        # Unlike IS NULL, this makes DuckDB evaluate every member and element.
        evaluated = fill_template("a0::VARCHAR = ''", new)
        return Value(tree.when(has_value, evaluated), types.BOOLEAN)

    def _value(self, node: Expression, scope: Scope) -> Value:
        if node.rule:
            return postgres.bind_postgres(self, node, scope)
        context = self.context
        match node:
            case Constant():
                return self._literal(node)
            case Placeholder():
                return Value(node, types.TEXT if node.is_string else _LITERALS[node.kind])
            case Comparison(operator, left, right):
                sides = self.value(left, scope), self.value(right, scope)
                return Value(comparisons.compare_checked(context, operator, *sides), types.BOOLEAN)
            case Call():
                return functions.bind_call(self, node, scope)
            case Conjunction() | Operator("NOT"):
                return self._logical(node, scope)
            case Operator("COALESCE" | "IS NULL" | "IS NOT NULL" | "TRY", operands):
                handled = len(operands) - (node.kind == "COALESCE")
                values = [self.forgiving(operand, scope) for operand in operands[:handled]]
                return self._operator(
                    node, values + [self.value(one, scope) for one in operands[handled:]]
                )
            case Operator(_, operands):
                return self._operator(node, [self.value(operand, scope) for operand in operands])
            case Between():
                value, *bounds = (
                    self.value(part, scope) for part in (node.value, node.low, node.high)
                )
                return Value(comparisons.compare_between(context, value, bounds), types.BOOLEAN)
            case Cast():
                return self._cast(node, scope)
            case Case():
                return self._case(node, scope)
            case Subquery():
                return subqueries.bind_subquery(self, node, scope)
            case Overwrite():
                return self._overwrite(node, scope)
            case Collate():
                value = self.value(node.child, scope)
                child = coercions.text(value) if value.type.is_dynamic else value.node
                return Value(node.replace(child=child), types.TEXT)
            case Lambda():
                return self._arrow(node, scope)
            case Star():
                raise unsupported("* and COLUMNS(…) are not supported here; name the columns")
        return Value(node, types.OTHER)

    def _logical(self, node: Conjunction | Operator, scope: Scope) -> Value:
        """AND, OR or NOT. The parser also writes NOT IN with NOT."""
        context, operands = self.context, node.operands
        if isinstance(node, Or) and any(tree.row_count(one, 1 << 63) for one in operands):
            context.refuse("a number after OR would be true for every row; write IN (1, 2)")
        listed = tree.operands(operands[0], "IN") if isinstance(node, Operator) else ()
        if listed and isinstance(listed[0], ColumnRef):
            literals = (self._literal(one) for one in listed if isinstance(one, Constant))
            refuse_exclusion(context, self.value(listed[0], scope), literals)
        conditions = [
            coercions.to(context, self.value(one, scope), types.BOOLEAN) for one in operands
        ]
        return Value(node.replace(operands=tuple([one.node for one in conditions])), types.BOOLEAN)

    def _operator(self, node: Operator, operands: list[Value]) -> Value:
        context = self.context
        plain = node.replace(operands=tuple([operand.node for operand in operands]))
        match node.kind:
            case "IN":
                return Value(comparisons.among(context, operands[0], operands[1:]), types.BOOLEAN)
            case "NOT IN":
                refuse_exclusion(context, operands[0], operands[1:])
                among = comparisons.among(context, operands[0], operands[1:])
                return Value(tree.operation("NOT", among), types.BOOLEAN)
            case "IS NULL" | "IS NOT NULL":
                return Value(
                    tree.operation(node.kind, coercions.presence(operands[0])), types.BOOLEAN
                )
            case "COALESCE":
                return nested.one_of(
                    context, operands, lambda nodes: tree.operation("COALESCE", *nodes)
                )
            case "ARRAY":
                nodes, common = nested.unify_values(context, operands)
                return Value(tree.operation("ARRAY", *nodes), types.list_of(common))
            case "SLICE":
                return nested.slice_list(context, operands[0], operands[1:])
            case "TRY":
                return Value(without_checks(plain), operands[0].type)
            case "GROUPING":
                operands = [one.source if one.source and one.ratio else one for one in operands]
                keys = [one.typed or instants.strip_conversion(one.node) for one in operands]
                return Value(tree.operation("GROUPING", *keys), types.NUMBER)
        if any(one.type.has_dynamic for one in operands):
            raise unsupported(
                f"{node.kind} is not supported over JSON or mixed values; cast them, as in "
                "TRY_CAST(value AS DOUBLE) or CAST(value AS VARCHAR)"
            )
        return Value(plain, context.engine_type(plain))

    def _literal(self, node: Constant) -> Value:
        kind, text = node.kind, node.text
        if kind != "STRING":
            return Value(node, _LITERALS.get(kind) or self.context.engine_type(node))
        origins = frozenset({text_times.spellings_of_text(text)})
        value = Value(node, types.TEXT.with_origins(origins), literal=text)
        return followed_limits.mark_infinity(value)

    def _cast(self, node: Cast, scope: Scope) -> Value:
        value, target = self.value(node.child, scope), casts.type_of(self.context, node.type)
        if target.kind is Kind.LIST and value.type.shifted_array:
            target = replace(target, shifted_array=value.type.shifted_array)
        if isinstance(value.node, Instant) and target.sql == value.type.sql:
            return value
        if target.sql == sql_types.JSON and value.literal in _EMPTY_JSON:
            target = replace(target, alternatives=(_EMPTY_JSON[value.literal],))
        if target.kind is Kind.TEXT:
            target = casts.stated_text(target, node.type)
            value = followed_limits.with_own_scale(value)
        if target.sql.is_float and followed_limits.has_misfits(value):
            value = followed_limits.as_float(value)
        if node.is_try:
            value = _without_checks(value)
        if not self.context.is_postgres:  # PostgreSQL drops the offset of a literal.
            value = time_zones.apply_offset(self.context, value, target)
        value = time_zones.castable(self.context, value, target)
        is_plain = value.type.is_plain and not (
            value.parts or value.as_days or coercions.has_hidden_forms(value)
        )
        is_plain &= not (value.kind is Kind.TEXT and target.kind is Kind.TIME)
        if is_plain or value.literal is not None or not target.sql:
            return followed_limits.mark_infinity(Value(node.replace(child=value.node), target))
        return Value(casts.cast(self.context, value, target, node.is_try), target)

    def _case(self, node: Case, scope: Scope) -> Value:
        conditions = [self.condition(branch.condition, scope) for branch in node.branches]
        results = [*(branch.result for branch in node.branches), node.otherwise]

        def build(nodes: list[Expression]) -> Expression:
            return Case(tuple(map(When, conditions, nodes, strict=False)), nodes[-1])

        return nested.one_of(self.context, [self.value(one, scope) for one in results], build)

    def _arrow(self, node: Lambda, scope: Scope) -> Value:
        """``json -> path``, which the parser takes for a lambda."""
        if not node.is_arrow:
            raise AlderError(
                Reason.WRONG_TYPE,
                "a lambda is not allowed here; pass it to a function such as list_transform",
            )
        document, path = self.value(node.head, scope), self.value(node.body, scope)
        if exact := followed_calls.extract_json(document, path):
            return exact
        inner = document.node
        if document.type.is_dynamic:
            inner = coercions.json(document)
        key = coercions.text(path) if path.type.is_dynamic else path.node
        made, result = tree.function("json_extract", inner, key), types.EXPLICIT_JSON
        return Value(made, types.list_of(result) if path.kind is Kind.LIST else result)

    def _access(self, node: Expression, scope: Scope) -> Column:
        """A name or another expression, followed by any number of ``.key`` and ``[index]``."""
        base, indexes = steps(node)
        is_user = [name.lower() for name in tree.names_of(base)] == [CURRENT_USER]
        if is_user and self._resolve_name(tree.names_of(base), scope) is None:
            found = Column("", self.value(reader_values.literal_of(self.outputs.user), scope))
        elif isinstance(base, ColumnRef):
            keys = leading_keys(indexes) if indexes else ()
            found, indexes = self._name([*base.names, *keys], scope), indexes[len(keys) :]
        else:
            found = Column("", self.value(base, scope))
        value = found.value
        for index in indexes:
            value, key = _key(value, scope) or value, tree.string_value(index)
            if key is None:
                value = nested.element(self.context, value, self.value(index, scope))
            else:
                value = nested.member(self.context, value, key)
        return found if node is base else Column("", value)

    def _name(self, parts: Sequence[str], scope: Scope) -> Column:
        found = self._resolve_name(parts, scope)
        if self.outputs.bindings.has_dotted_keys:
            found = self._with_dotted_keys(parts, scope, found)
        if scope.keys and (found is None or _key(self._members(found).value, scope) is None):
            # Of an object that is a group key, only the key can be read.
            for end in range(len(parts) - 1, 0, -1):
                outer = self._resolve_name(parts[:end], scope)
                key = outer and _key(self._members(outer).value, scope)
                if key is not None:
                    found = Column("", key), parts[end:]
                    break
        found = found or self._inside_list(parts, scope)
        if found is None:
            tables = [table for level in scope.chain() for table in level.tables]
            raise unknown_column(tables, parts)
        return self._members(found)

    def _with_dotted_keys(
        self, parts: Sequence[str], scope: Scope, found: Found | None
    ) -> Found | None:
        """The first value that any spelling of a name has, starting with the written one."""
        spellings = dotted_keys.spellings(parts, scope, found is not None)
        if not spellings:
            return found
        if spellings[0].is_exact and (len(spellings) == 1 or "." in "".join(parts)):
            return found
        values = [self._members(one.table.at(one.keys)).value for one in spellings]
        written = found and self._members(found)
        if written and len(parts) > 1 and not spellings[0].is_exact:
            values.insert(0, written.value)  # It may be in a list, or in JSON without columns.
        value = dotted_keys.first_of(self.context, values)
        return Column(written.name if written else parts[-1], value, True), ()

    def _inside_list(self, parts: Sequence[str], scope: Scope) -> Found | None:
        """Resolves a member as DESCRIBE names it: ``"items[].sku"`` or ``"items[]".sku``."""
        for at, part in enumerate(parts):
            field, step, inside = part.partition("[]")
            if step and (outer := self._resolve_name([*parts[:at], field], scope)):
                path = ".".join([inside, *map(paths.escape, parts[at + 1 :])])
                value = nested.listed_members(self.context, self._members(outer).value, path)
                return Column(parts[-1], value), ()
        return None

    def _members(self, found: Found) -> Column:
        column, keys = found
        for key in keys:
            column = Column(key, nested.member(self.context, column.value, key))
        return column

    def _resolve_name(self, parts: Sequence[str], scope: Scope) -> Found | None:
        chain = scope.chain()
        parts = _without_schema(chain, parts)
        first, is_bare = parts[0].lower(), len(parts) == 1
        for level in chain:
            if first in level.variables:
                return Column(parts[0], level.variables[first]), parts[1:]
            found = level.find(parts)
            position = None if self.context.is_postgres else level.alias_position(first)
            if found is None and position is not None:
                found = level.assume_read_by_item(parts, position)
            if found is not None and position is not None and level.groups is not None and is_bare:
                value = _key(found[0].value, level) or found[0].value
                found = found if tree.identity(value.node) in level.groups else None
            if found is not None:
                self._note(ambiguous_names.of_column(scope, level, parts))
                bindings = self.outputs.bindings
                return check_case_in_subquery(bindings, found[0], level.tables), found[1]
            if position is not None:
                self._note(ambiguous_names.of_alias(scope, level, parts))
                return Column(parts[0], self._alias(level, position)), parts[1:]
            named = level.named(first)
            if named and is_bare:
                row = {one.name: one.value for one in named[0].columns()}
                return Column(parts[0], coercions.pack_struct(row)), ()
            if is_bare and first in CLOCK_COLUMNS:
                continue
            if not (is_bare or named) and any(one.named(first) for one in level.chain()):
                continue  # It is qualified by an outer table, and no future field of this one.
            for table in named or level.tables:
                if table.is_open and (found := table.assume(parts[bool(named) :])):
                    if not named:
                        self._note(ambiguous_names.of_future_field(level, table, parts))
                    return found
        tables = [table for level in chain for table in level.tables]
        # Beside a collection, `user` is far more likely a field that is missing.
        has_fields = any(isinstance(table, CollectionTable) for table in tables)
        if is_bare and first in (CLOCK_COLUMNS if has_fields else _KEYWORDS):
            call = tree.column(first) if first in CLOCK_COLUMNS else tree.function(first)
            is_instant = self.context.zone and first == "current_timestamp"
            known = types.TIMESTAMPTZ if is_instant else types.named_type(_KEYWORDS[first])
            return Column("", Value(call, known)), ()
        named = [table for table in tables if table.alias.lower() == first]
        own = parts[bool(named) :]
        assumed = [
            one for table in named or tables if (one := table.assume(own) or table.omitted(own))
        ]
        return assumed[0] if len(assumed) == 1 else None

    def _note(self, findings: ambiguous_names.Findings) -> None:
        for kind, advice in findings:
            self.outputs.bindings.ambiguities.add(kind, advice)

    def _alias(self, level: Scope, position: int) -> Value:
        name, node = level.aliases[position]
        if is_volatile(node):
            raise AlderError(
                Reason.WRONG_TYPE,
                f"the alias {name} can't be used here, because its expression would give another "
                "value each time; compute it in a subquery",
            )
        inner = replace(level, aliases=level.aliases[:position], variables={}, groups=None)
        return self.value(node, inner)


def _without_checks(value: Value) -> Value:
    return value.moved(without_checks) if tree.contains(value.node, Checked) else value


def _key(value: Value, scope: Scope) -> Value | None:
    """The group key that stands for a value, if the SELECT groups by that value."""
    has_forms = value.parts or value.member or value.as_interval or value.as_days or value.exact
    if scope.keys and (has_forms or value.type.has_dynamic):
        return scope.keys.get(tree.identity(value.node))
    return None


def _by_position(index: int, scope: Scope) -> Column:
    columns = [column for table in scope.tables for column in table.columns()]
    if not 1 <= index <= len(columns):
        raise AlderError(
            Reason.WRONG_TYPE, f"there is no column #{index}; FROM has {len(columns)} columns"
        )
    return columns[index - 1]


def _without_schema(chain: Sequence[Scope], parts: Sequence[str]) -> Sequence[str]:
    """Removes the schema from a name such as ``main.events.kind``."""
    for end in range(1, min(len(parts) - 1, 3)):
        if is_default_schema(parts[:end]) and any(level.named(parts[end]) for level in chain):
            return parts[end:]
    return parts
