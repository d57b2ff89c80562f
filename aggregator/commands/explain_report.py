"""Formats the report of EXPLAIN: the plan as a tree, with ANALYZE also per-shard statistics.

The report shows the table and column names that the user wrote. Names that the planner generated
are replaced in the syntax tree rather than in the SQL text, so that literals which look like such
names are not changed.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from aggregator.commands.explain_rollups import rollups_used
from aggregator.execution.model import Answered, Prepared, Run
from aggregator.functions.allowed import MATCH
from aggregator.gather.answers import Gathered, LeafAnswer
from aggregator.gather.coverage import Missing, share_of
from aggregator.reads import pushdown
from aggregator.reads.plan import LocalStep, Plan, Read
from aggregator.statement.table_name import TableName
from alder.catalog import paths
from alder.catalog.model import Collection
from alder.catalog.positions import PartitionKey, PositionVector
from alder.errors import AlderError
from alder.rpc.plan_classes import PlanClass
from alder.sql.tokens import with_placeholders
from alder.system.terminal import printable
from alder.v1 import leaf_pb2
from alder_common.catalog import members
from alder_common.fragments.derived_columns import shown_path
from alder_common.fragments.flat_rows import UNNEST
from alder_common.fragments.physical_plan import Step
from alder_common.sql import alternatives, text_search
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    ColumnRef,
    Constant,
    Cte,
    DerivedTable,
    Expression,
    Function,
    Node,
    Query,
    Select,
    TableRef,
)
from alder_common.syntax.parsing import parse_statement
from alder_common.syntax.printing import to_sql

Ends = Mapping[int, Mapping[PartitionKey, int]]
"""The end offset of each log partition, by collection id. Unknown offsets are omitted."""

PLAN_CLASSES: Final[Mapping[PlanClass, str]] = {
    PlanClass.PARTIALS: "leaves send partial aggregates of one collection, which combine here",
    PlanClass.ROWS: "leaves filter, order and limit the rows of one collection",
    PlanClass.GATHER: "leaves send the data for each read; the statement runs here",
}
READ_CLASSES: Final[Mapping[PlanClass, str]] = {
    PlanClass.PARTIALS: "partial aggregates, a row per group",
    PlanClass.ROWS: "rows, only the top-N if there is a limit",
    PlanClass.GATHER: "filtered rows with the needed columns",
}
TEXT_CHARACTERS_MAX: Final = 4_000
VALUES_MAX: Final = 8
SHARDS_MAX: Final = 256
_ENGINES: Final = {
    leaf_pb2.FRAGMENT_ENGINE_KERNELS: "kernels",
    leaf_pb2.FRAGMENT_ENGINE_DIRECT: "direct lookup",
    leaf_pb2.FRAGMENT_ENGINE_STORED: "stored partials",
}
_GENERATED: Final = re.compile(r"__c_*([akpdgs])([\d_]*|\d+_\w+)\Z")
_LAMBDA_PARAMETER: Final = "__l"
_KINDS: Final = {
    "a": "state",
    "k": "key",
    "p": "argument",
    "d": "distinct_key",
    "g": "grouping",
    "s": "other_values",
}
_TABLE_NAMES: Final = {"__groups": "grouped", "__row": "one"}


@dataclass(slots=True)
class Branch:
    """A node of the report's tree: one line of text and its child nodes.

    ``masked`` is the line with placeholders for its values; empty if it has none.
    """

    text: str
    masked: str = ""
    inside: list[Branch] = field(default_factory=list)

    def add(self, text: str, masked: str = "") -> Branch:
        """Adds a child line and returns its node."""
        branch = Branch(text, masked)
        self.inside.append(branch)
        return branch

    def add_sql(self, label: str, sql: str) -> Branch:
        """Adds a child line with SQL, which may contain the values of parameters."""
        return self.add(
            f"{label}: {sql}", f"{label}: {with_placeholders(sql[:TEXT_CHARACTERS_MAX])}"
        )

    def lines(self, shows_values: bool = True) -> list[str]:
        """Draws the tree as printable lines."""
        found = [_one_line(self.text if shows_values else self.masked or self.text)]
        for branch in self.inside:
            last = branch is self.inside[-1]
            first, *others = branch.lines(shows_values)
            found.append(("└─ " if last else "├─ ") + first)
            found += [("   " if last else "│  ") + line for line in others]
        return found


def report_plan(
    prepared: Prepared, steps: Mapping[str, Sequence[Step]], shows_values: bool = True
) -> list[str]:
    """The EXPLAIN report of a plan that has not run. ``steps`` are the operators by table."""
    root = _root(prepared.plan)
    names = _Names(prepared.plan)
    if prepared.plan.preaggregation is not None:
        _add_preaggregation(root, prepared.plan.with_preaggregation())
    _add_joins(root, prepared.plan, names)
    for read in prepared.plan.reads:
        branch = _add_read(root, read, prepared.at.matching(read), names, steps[read.table])
        _add_local_step(branch, prepared.plan, read)
    if prepared.plan.local is None:
        root.add_sql("finish", names.finish_sql())
    else:
        root.add_sql("finish", names.local_finish_sql())
        root.add_sql("finish, if all leaves have few rows", names.finish_sql())
    return root.lines(shows_values)


def report_run(run: Run, answered: Answered, ends: Ends, shows_values: bool = True) -> list[str]:
    """The EXPLAIN ANALYZE report of a plan that has run."""
    prepared = answered.prepared
    root = _root(prepared.plan)
    total_us = run.plan_us + run.scatter_us + run.finish_us
    root.add(
        f"time: {_ms(total_us)} (plan {_ms(run.plan_us)}, leaves {_ms(run.scatter_us)}, "
        f"finish {_ms(run.finish_us)}); {_count(answered.result.num_rows, 'row')} in the result"
    )
    names = _Names(prepared.plan)
    has_stepped = any(one.stepped is not None for one in answered.answers)
    if answered.notes:
        joins = root.add("joins:")
        for line in answered.notes:
            joins.add(line)
    for read, answer in zip(prepared.plan.reads, answered.answers, strict=True):
        collection = prepared.at.matching(read)
        branch = _add_read(root, read, collection, names)
        if has_stepped:
            _add_local_step(branch, prepared.plan, read)
        key = collection.collection_id
        _add_cut(branch, prepared.at.positions[read.collection], answer, ends.get(key, {}))
        for line in answer.notes:
            branch.add(line)
        for line in rollups_used(answer.scans, run):
            branch.add(f"rollup: {line}")
        if answer.input_bytes:
            branch.add(f"sent to the leaves: {_count(answer.input_bytes, 'byte')}")
        _add_missing(branch, collection, prepared.at.missing.get(key, {}))
        _add_leaves(branch, answer)
    root.add_sql("finish", names.local_finish_sql() if has_stepped else names.finish_sql())
    return root.lines(shows_values)


def _root(plan: Plan) -> Branch:
    return Branch(f"class {plan.plan_class.label}: {PLAN_CLASSES[plan.plan_class]}")


def _add_preaggregation(root: Branch, plan: Plan) -> None:
    names = _Names(plan)
    partials = [read for read in plan.reads if read.read_class is PlanClass.PARTIALS]
    branch = root.add(
        f"pre-aggregate {partials[0].name} instead, if the query repeats and has few groups"
    )
    for read in partials:
        branch.add_sql("fragment", names.fragment(read, read.name)[0])
    branch.add_sql("finish", names.finish_sql())


def _add_joins(root: Branch, plan: Plan, names: _Names) -> None:
    """Adds a plan's possible join strategies to the report. One of them is chosen at run time."""
    if not plan.reductions and not plan.broadcasts and not plan.colocated:
        return
    joins = root.add("joins: chosen by row counts at run time")
    reads = {read.table: read for read in plan.reads}
    for one in plan.reductions:
        target, source = names.label(reads[one.target]), names.label(reads[one.source])
        column, other = plan.user_names[one.column], plan.user_names[one.source_column]
        joins.add(f"reduce {target} to rows whose {column} is a {other} of {source}")
    for table, _ in plan.broadcasts:
        joins.add(f"broadcast the others to the leaves of {names.label(reads[table])}")
    for table, joined in plan.colocated:
        [colocated] = [read.joined for read in joined.reads if read.joined]
        joins.add(
            f"colocated: the leaves of {names.label(reads[table])} have their "
            f"{names.label(reads[colocated])} themselves"
        )


def _add_read(
    root: Branch, read: Read, collection: Collection, names: _Names, steps: Sequence[Step] = ()
) -> Branch:
    leaves = len(collection.shards_by_leaf())
    shards = _count(len(collection.shards), "shard")
    on = "1 leaf" if leaves == 1 else f"{leaves} leaves"
    label = names.label(read)
    called = "" if label == collection.name else f" as {label}"
    as_of = TableName.decode(read.collection).as_of
    moment = "" if as_of is None else f" {as_of}"
    branch = root.add(f"read {collection.name}{moment}{called}: {shards} on {on}")
    branch.add(f"class {read.read_class.label}: {READ_CLASSES[read.read_class]}")
    if read.whole_key and leaves > 1:
        path = collection.sharded_by
        branch.add(f"groups: sharded by {path}, so each group with a non-null key is on one leaf")
    elif read.search is not None and leaves > 1:
        branch.add(f"groups: the top {read.search.rows} of each leaf, then the missing candidates")
    elif read.distinct_column:
        branch.add("groups: distinct values; those of sealed segments are sent only if changed")
    for column in read.fragment.columns:
        if UNNEST in column.types:
            branch.add(f"rows: one for each element of {members.shown(column.path)}")
    branch.add_sql("columns", ", ".join(_columns(read.fragment.columns)) or "none")
    sql, conditions = names.fragment(read, collection.name)
    branch.add_sql("pushed down", " AND ".join(conditions) or "no condition")
    terms, masked = (
        "; ".join(_term(term, shows_values) for term in read.fragment.terms) or "no condition"
        for shows_values in (True, False)
    )
    branch.add(f"for indexes: {terms}", f"for indexes: {masked}")
    for step in steps:
        branch.add(f"operator {step.operator}: {step.reason}")
    branch.add_sql("fragment", sql)
    return branch


def _add_local_step(branch: Branch, plan: Plan, read: Read) -> None:
    for step in plan.local.steps if plan.local else ():
        if step.table == read.table:
            line = branch.add_sql("local step, on the leaves", _Names(plan).step_sql(step))
            if step.message.key:
                line.add("rows without a shard key are sent, and the step runs over them here")


def _columns(bindings: Iterable[leaf_pb2.ColumnBinding]) -> Iterator[str]:
    """Describes the columns that a fragment reads; for a list, those of its members."""
    for one in bindings:
        if one.members:
            yield from _columns(one.members)
        elif UNNEST not in one.types:
            kind = "lengths" if members.LIST in one.types else one.sql_type
            yield f"{shown_path(one.path)} {kind}"


def _add_cut(
    branch: Branch, at: PositionVector, answer: Gathered, ends: Mapping[PartitionKey, int]
) -> None:
    newest: dict[PartitionKey, int] = {}
    for scan in answer.scans:
        for key, offset in PositionVector.from_proto(scan.positions).offsets.items():
            newest[key] = max(newest.get(key, 0), offset)
    ahead = sum(max(offset - at[key], 0) for key, offset in newest.items())
    beyond = sum(max(offset - at[key], 0) for key, offset in ends.items())
    behind = f"{beyond} behind the log's end" if ends else "the log's end is not known"
    branch.add(f"cut: {at if at.offsets else 'nothing yet'}")
    branch.add(f"lag: {ahead} records behind the most advanced shard, {behind}")


def _add_missing(branch: Branch, collection: Collection, missing: Mapping[int, Missing]) -> None:
    if missing:
        inside = branch.add(
            f"not in the result: {_count(len(missing), 'shard')}; it covers "
            f"{100 * share_of(collection):.1f} % of {collection.name}"
        )
        for number, one in sorted(missing.items()):
            inside.add(f"shard {number} on {one.leaf}: {one.why}")


def _add_leaves(branch: Branch, answer: Gathered) -> None:
    scans = {scan.shard: scan for scan in answer.scans}
    slowest_first = sorted(answer.leaves, key=lambda entry: (-entry.waited_us, entry.leaf))
    shown = 0
    for entry in slowest_first:
        slowest = len(slowest_first) > 1 and entry is slowest_first[0]
        leaf = branch.add(_leaf_line(entry) + (", the slowest" if slowest else ""))
        for operator in dict.fromkeys(one for at in entry.shards for one in scans[at].operators):
            leaf.add(f"operator {operator}")
        for shard in sorted(entry.shards):
            if shown < SHARDS_MAX:
                leaf.add(shard_line(scans[shard]))
            shown += 1
    if shown > SHARDS_MAX:
        branch.add(f"(the first {SHARDS_MAX} of {shown} shards)")


def _leaf_line(entry: LeafAnswer) -> str:
    sent = f"{_count(entry.rows, 'row')}, {_count(entry.size_bytes, 'byte')}"
    sent = f"handed over {sent}" if entry.unfinished else f"sent {sent}"
    leaf = (
        f"{entry.overtaken_by} (hedged: {entry.leaf} was late)"
        if entry.overtaken_by
        else entry.leaf
    )
    return (
        f"leaf {leaf}: {_ms(entry.elapsed_us)} on the leaf, {_ms(entry.waited_us)} round trip; "
        f"{'streamed its rows into the last step' if entry.streamed else sent}"
    )


def shard_line(scan: leaf_pb2.ShardScan) -> str:
    """The report line that describes one shard's work for a fragment."""
    by = ", ".join(scan.access_paths)
    candidates = f"{scan.rows_candidate} candidates by {by}" if by else "no index used"
    line = (
        f"shard {scan.shard}: {_count(scan.rows_total, 'row')} in the cut, {candidates}, "
        f"{scan.rows_scanned} read; {scan.segments_pruned} of "
        f"{_count(scan.segments_total, 'segment')} pruned"
    )
    if scan.partials_hits or scan.partials_misses:
        line += f"; partials of {scan.partials_hits} from memory, {scan.partials_misses} computed"
    if scan.partials_stored:
        line += f"; stored partials of {_count(scan.partials_stored, 'segment')}"
    line += f"; by {_ENGINES.get(scan.engine, 'the engine')}"
    if scan.pages_read or scan.pages_cached:
        line += f"; {_count(scan.pages_read, 'page')} read, {scan.pages_cached} from memory"
    if scan.storage_requests or scan.storage_hits:
        line += (
            f"; object storage: {_count(scan.storage_requests, 'request')}, "
            f"{scan.storage_bytes / 1e6:.1f} MB, "
            f"{_count(scan.storage_hits, 'page')} from the disk cache"
        )
    return line


def _term(term: leaf_pb2.Term, shows_values: bool) -> str:
    if term.operator == alternatives.OPERATOR:
        branches = [
            " and ".join(_term(part, shows_values) for part in parts)
            for parts in alternatives.branches(term)
        ]
        return f"({' or '.join(branches[:VALUES_MAX])}{' or …' * (len(branches) > VALUES_MAX)})"
    values = [str(value) if shows_values else "?" for value in term.values_json]
    operator = MATCH if term.operator == text_search.OPERATOR else term.operator
    if len(values) == 1 and operator != "in":
        return f"{shown_path(term.path)} {operator} {values[0]}"
    more = f", … {len(values) - VALUES_MAX} more" if len(values) > VALUES_MAX else ""
    return f"{shown_path(term.path)} {operator} ({', '.join(values[:VALUES_MAX])}{more})"


class _Names:
    """Formats the SQL of a plan, replacing generated names with the names that the user wrote."""

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._user_names = plan.local.user_names if plan.local else plan.user_names
        self._labels = _labels(plan)
        partials = {read.table for read in plan.reads if read.read_class is PlanClass.PARTIALS}
        self._tables = {
            table: f"{label}_partials" if table in partials else label
            for table, label in self._labels.items()
        }

    def label(self, read: Read) -> str:
        """The name under which the report shows a read."""
        return self._labels[read.table]

    def fragment(self, read: Read, collection: str) -> tuple[str, list[str]]:
        """Returns the SQL of a read's fragment, and the conditions of its WHERE."""
        return self._print_sql(read.shown_sql or read.fragment.sql, {pushdown.ROWS: collection})

    def finish_sql(self) -> str:
        """The SQL that the aggregator runs over the tables that leaves return."""
        return self._print_sql(self._plan.shown_sql or self._plan.sql, {})[0]

    def step_sql(self, step: LocalStep) -> str:
        """The SQL that leaves run over the result of a fragment."""
        return self._print_sql(step.shown_sql, {})[0]

    def local_finish_sql(self) -> str:
        """Like :meth:`finish_sql`, over the results of local steps."""
        local = self._plan.local
        assert local is not None
        tables = {one.table: f"{self._labels[one.table]}_step" for one in local.steps}
        return self._print_sql(local.shown_sql or local.sql, tables)[0]

    def _print_sql(self, sql: str, more: Mapping[str, str]) -> tuple[str, list[str]]:
        try:
            node = parse_statement(sql).node
            aliases = _aliases(node, {**self._tables, **more})
            renamed = tree.replace_all(
                node,
                Node,
                partial(self._rename, {**_TABLE_NAMES, **self._tables, **aliases, **more}),
            )
            conditions = tree.conjuncts(_innermost_where(renamed))
            texts = [to_sql(entry) for entry in conditions]
            return to_sql(renamed), texts
        except AlderError, RecursionError:
            # If a statement is too large to parse again, show it with the generated names.
            return sql, []

    def _rename(self, tables: Mapping[str, str], node: Node) -> Node:
        if isinstance(node, Expression | TableRef):
            node = node.replace(alias=self._name(node.alias, tables))
        if isinstance(node, TableRef | Cte):
            node = node.replace(
                column_aliases=tuple(self._name(name, {}) for name in node.column_aliases)
            )
        match node:
            case ColumnRef(names):
                return node.replace(names=tuple(self._column(names, tables)))
            case Function("struct_extract", [element, Constant(_, member)]):
                return node.replace(arguments=(element, tree.string(self._name(member, {}))))
            case Cte(name):
                return node.replace(name=self._name(name, tables))
            case BaseTable(name):
                name = self._name(name, tables)
                return node.replace(name=name, alias="" if node.alias == name else node.alias)
        return node

    def _name(self, name: str, tables: Mapping[str, str]) -> str:
        return tables.get(name) or ".".join(
            paths.split(self._user_names.get(name) or paths.escape(_plain(name)))
        )

    def _column(self, names: Sequence[str], tables: Mapping[str, str]) -> list[str]:
        *qualifier, name = names
        path = self._user_names.get(name)
        parts = [_plain(name)] if path is None else _parts(path)
        return [*(self._name(part, tables) for part in qualifier), *parts]


def _labels(plan: Plan) -> dict[str, str]:
    """Returns the label under which the report shows each table that is gathered from the leaves.

    The label is the collection's name, plus a number if the collection is read more than once.
    """
    labels: dict[str, str] = {}
    for read in plan.reads:
        name = read.name
        same = [other.table for other in plan.reads if other.name == name]
        number = same.index(read.table) + 1
        labels[read.table] = name if len(same) == 1 else f"{name}_{number}"
    return labels


def _aliases(node: Query, labels: Mapping[str, str]) -> dict[str, str]:
    """Maps the SQL aliases of gathered tables to the labels that the report shows."""
    found = {
        part.alias: labels[part.name]
        for part in tree.find_all(BaseTable, node)
        if part.name in labels
    }
    found.pop("", None)
    return found


def _innermost_where(query: Query) -> Expression | None:
    """Descends through subqueries in FROM to the SELECT that reads a table."""
    while isinstance(query, Select) and isinstance(query.source, DerivedTable):
        query = query.source.query
    return query.where if isinstance(query, Select) else None


def _plain(name: str) -> str:
    """A readable name for a generated column, such as a group key. Other names are unchanged."""
    if name.startswith(_LAMBDA_PARAMETER):
        return f"element_{name.removeprefix(_LAMBDA_PARAMETER)}"
    generated = _GENERATED.match(name)
    return f"{_KINDS[generated[1]]}{generated[2]}" if generated else name


def _parts(path: str) -> list[str]:
    keys = paths.split(path)
    return keys if ".".join(keys) == path and all(keys) else [path]


def _one_line(text: str) -> str:
    shown = text if len(text) <= TEXT_CHARACTERS_MAX else text[: TEXT_CHARACTERS_MAX - 1] + "…"
    return printable(shown)


def _ms(elapsed_us: int) -> str:
    return f"{elapsed_us / 1000:.1f} ms"


def _count(number: int, what: str) -> str:
    return f"{number} {what}" if number == 1 else f"{number} {what}s"
