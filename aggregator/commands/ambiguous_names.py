"""Checks views and saved queries for the names of :mod:`aggregator.statement.ambiguities`."""

from dataclasses import replace

from aggregator.commands.model import Server
from aggregator.execution.model import Run
from aggregator.statement.ambiguities import find_refused
from alder.catalog.definitions import Version
from alder.common_errors import invalid
from alder.rpc.plan_classes import PlanClass
from alder.v1 import query_pb2


async def advice_for(run: Run, server: Server, version: Version, is_view: bool) -> tuple[str, bool]:
    """What to change about a version's names, or ""; and whether it depends on its reader."""
    request = query_pb2.ExecuteRequest(plan_class=PlanClass.GATHER)
    request.parameters.extend(run.request.parameters)
    run = replace(run, sql=version.sql, version=replace(version, strict=False), request=request)
    found = (await server.queries.prepare(run)).plan.ambiguities
    advice = find_refused(found, is_view, run.depends_on_reader, version.is_bound)
    return advice, run.depends_on_reader


async def checked(run: Run, server: Server, version: Version, is_view: bool) -> Version:
    """A new version, ready to be stored. Raises AlderError(INVALID_ARGUMENT) if it is ambiguous."""
    advice, depends_on_reader = await advice_for(run, server, version, is_view)
    if advice:
        raise invalid(advice)
    return replace(version, strict=depends_on_reader and not version.is_bound)
