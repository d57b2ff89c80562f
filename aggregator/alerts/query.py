"""Checks an alert's query, and turns its results into keys and JSON."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import pyarrow as pa

from aggregator.alerts.keys import default_key, key_columns
from aggregator.alerts.transitions import NO_ROWS, Rows
from aggregator.engine.engine import Input
from aggregator.execution.model import Run
from aggregator.execution.queries import Queries
from aggregator.functions.allowed import CURRENT_CLAIM, CURRENT_CLAIM_LIST
from aggregator.statement import security
from alder.common_errors import invalid
from alder.conversion import json_rows, json_type
from alder.conversion.arrow_ipc import SQL_TYPE_KEY
from alder.v1.alert_pb2 import AlertDefinition
from alder_common.syntax import tree
from alder_common.syntax.nodes import Query

ROW_BYTES_MAX: Final = 8 << 10


async def checked_trees(queries: Queries, run: Run, kind: str = "alert") -> list[Query]:
    """The syntax trees of a query and of its views. Raises AlderError if no alert may run it."""
    await queries.authorize(run)
    what = "an alert" if kind == "alert" else f"a {kind}"
    parsed = await queries.statement(run.sql)
    if parsed.parameters:
        raise invalid(f"{what} can't have parameters; write their values into its query")
    views = (await queries.views(parsed.tables)).values()
    statements = [parsed, *[await queries.statement(view.version.sql) for view in views]]
    trees = [one.statement.node for one in statements]
    if any(tree.calls(one, {CURRENT_CLAIM, CURRENT_CLAIM_LIST}) for one in trees):
        raise invalid(
            f"{what} can't depend on the claims of a JWT, which are not stored; use views "
            "without current_claim"
        )
    if any(map(security.is_volatile, trees)):
        raise invalid(f"{what} would fire at random; remove random() and similar functions")
    return trees


async def define_query(queries: Queries, run: Run, key: Sequence[str] | None) -> AlertDefinition:
    """The query in ``run`` with its key, which is derived if it is None. Raises AlderError."""
    query, *views = await checked_trees(queries, run)
    names = (await queries.columns(replace(run))).names
    if key is None:
        found = await queries.in_planner(lambda: default_key(query, views, queries.aggregates))
        key = None if found is None else [names[at] for at in found]
    key_columns(key or (), names)
    return AlertDefinition(sql=run.sql, time_zone=run.zone, key=key, each_row=key is None)


async def rows_of(queries: Queries, definition: AlertDefinition, result: pa.Table) -> Rows:
    """Hashes and formats the rows of a result, in their order. Raises AlderError."""
    if not result.num_rows:
        return NO_ROWS
    schema = pa.schema(map(json_type.marked, result.schema))
    columns = json_rows.column_names(schema)
    key = range(len(schema)) if definition.each_row else key_columns(definition.key, schema.names)
    in_order = sorted(key, key=lambda at: schema[at].name)
    parts = "".join(f", {_key_part(schema[at], columns[at])}" for at in in_order)
    # The hashes are stored, so a change of this expression would resolve and fire every alert.
    sql = (
        f"SELECT ('0x' || left(sha256(concat(''{parts})), 16))::UBIGINT, "
        f"CASE WHEN strlen(text) <= {ROW_BYTES_MAX} THEN text END "
        f"FROM (SELECT *, {json_rows.json_object(schema, columns)} AS text FROM alerted) ORDER BY n"
    )
    types = [one.metadata[SQL_TYPE_KEY].decode() for one in schema]
    numbered = result.rename_columns(columns).append_column("n", pa.arange(0, result.num_rows))
    table = Input("alerted", (*zip(columns, types, strict=True), ("n", "")), numbered)
    found = await queries.combined(sql, [table], "")
    return Rows(found[0].to_numpy(), found[1].combine_chunks())


def _key_part(field: pa.Field, column: str) -> str:
    """SQL for one value of a key. Keys survive new NULL columns, and integers becoming floats."""
    text = f"nullif({json_rows.json_text(field.type, column)}, 'null')"
    return rf"'{field.name.encode().hex()}=' || regexp_replace({text}, '\.0$', '') || ','"
