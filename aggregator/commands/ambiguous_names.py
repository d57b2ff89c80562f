"""Checks views and saved queries for the names that :mod:`aggregator.binding.outer_names` finds.

A saved query counts only if it depends on its reader, since it then chooses a tenant's rows.
"""

from dataclasses import replace

from aggregator.commands.model import Server
from aggregator.execution.model import Run
from aggregator.statement import tree
from alder.catalog.definitions import Version
from alder.common_errors import invalid
from alder.contract.plan_classes import PlanClass
from alder.v1 import query_pb2


async def advice_for(run: Run, server: Server, version: Version, is_view: bool) -> str:
    """What to change about a version's first ambiguous name; "" if none. Raises AlderError."""
    parsed = await server.queries.statement(version.sql)
    if sum("from_table" in one for one in tree.walk(parsed.statement.node)) < 2:
        return ""
    request = query_pb2.ExecuteRequest(plan_class=PlanClass.GATHER)
    request.parameters.extend(run.request.parameters)
    run = replace(run, sql=version.sql, version=version, request=request)
    found = (await server.queries.prepare(run)).plan.ambiguities
    return found[0] if found and (is_view or run.depends_on_reader) else ""


async def refuse(run: Run, server: Server, version: Version, is_view: bool) -> None:
    """Raises AlderError(INVALID_ARGUMENT) if a new version has an ambiguous name."""
    if advice := await advice_for(run, server, version, is_view):
        raise invalid(advice)
