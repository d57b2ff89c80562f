"""The privileges that each command needs. A SELECT inside a command is checked like any query."""

from aggregator.commands.alert_replay import ReplayAlert
from aggregator.commands.alerts import CreateAlert, DropAlert, ShowAlertHistory, ShowAlerts
from aggregator.commands.check_index import CheckIndex
from aggregator.commands.describe import Describe, ShowTables
from aggregator.commands.diff import Diff
from aggregator.commands.erasure.statements import Erase, ShowErasures
from aggregator.commands.explain import Explain
from aggregator.commands.explain_change import ExplainChange
from aggregator.commands.model import Command
from aggregator.commands.parts import Parts
from aggregator.commands.replicas import SetReplicas
from aggregator.commands.running import Cancel, Release, ShowQuarantined, ShowQueries
from aggregator.commands.saved_queries import CreateQuery, Execute, ShowSavedQueries
from aggregator.commands.sinks import CreateSink, PauseSink, ShowSinks
from aggregator.commands.snapshots import CreateSnapshot, DropSnapshot, ShowSnapshots
from aggregator.commands.views import (
    AlterView,
    CreateView,
    RefreshView,
    RetainTotals,
    ShowCreateView,
    ShowViews,
)
from aggregator.commands.writes.add_columns import AddColumns
from aggregator.commands.writes.create import CreateCollection, CreateIndex
from aggregator.commands.writes.delete import Delete
from aggregator.commands.writes.drop import Drop
from aggregator.commands.writes.export import Export
from aggregator.commands.writes.insert import Insert
from aggregator.commands.writes.rename import Rename
from aggregator.commands.writes.set_options import SetOptions
from aggregator.commands.writes.update import Update
from aggregator.statement import privileges
from aggregator.statement.table_name import TableName
from alder.auth.model import ALL, Identity, Right
from alder.catalog.model import Snapshot
from alder.common_errors import forbidden
from alder_common.rpc.caller import note_action, note_names


def check_privileges(command: Command, caller: Identity, snapshot: Snapshot) -> None:
    """Raises AlderError(FORBIDDEN) if the caller lacks a privilege that the command needs.

    A command is also refused if this module has no rule for it.
    """
    match command:
        case Insert(name=name) | Update(name=name) | Delete(name=name) | Erase(name=name):
            target = privileges.resolved(TableName.decode(name).name, snapshot)
            note_action(f"Query.{type(command).__name__}", target, type(command) is not Insert)
        case Export() | Cancel() | Release():
            note_action(f"Query.{type(command).__name__}", "")
    for right, written in _needs(command):
        name = TableName.decode(written).name
        note_names([privileges.resolved(name, snapshot)])
        privileges.require(caller, right, name, snapshot)


def _needs(command: Command) -> list[tuple[Right, str]]:
    match command:
        case ShowTables() | ShowViews() | ShowCreateView() | ShowSavedQueries() | ShowErasures():
            return []  # These list only what the caller may see.
        case ShowQueries() | Cancel():
            return []  # Only operators see the queries of other users.
        case Explain() | Diff() | Execute() | ReplayAlert() | Parts():
            return []  # The query that these run is checked instead.
        case ShowAlerts() | ShowAlertHistory() | ShowSinks():
            return []  # The controller lists only what the caller may see.
        case ShowSnapshots() | DropSnapshot():
            return []  # These depend on the parts of a snapshot.
        case CreateSnapshot(tables=tables):
            return [(Right.DEFINE, name) for name in tables]  # And on all that these read.
        case (
            CreateAlert(name=name)
            | DropAlert(name=name)
            | CreateSink(name=name)
            | PauseSink(name=name)
        ):
            return [(Right.DEFINE, name)]
        case Describe(name=name):
            return [(Right.QUERY, name)]
        case CreateView(creation=creation) | CreateQuery(creation=creation):
            return [(Right.DEFINE, creation.name)]
        case (
            AlterView(name=name) | RefreshView(name=name) | Drop(name=name) | CreateIndex(name=name)
        ):
            return [(Right.DEFINE, name)]
        case Update(name=name) | Delete(name=name):
            return [(Right.DELETE, name), (Right.APPEND, name), (Right.QUERY, name)]
        case Erase(name=name):
            return [(Right.DELETE, name), (Right.OPERATE, name), (Right.QUERY, name)]
        case ExplainChange(change):
            return _needs(change)
        case Insert(name=name):
            return [(Right.APPEND, name)]
        case CreateCollection(request=request, fills=fills):
            defined = [(Right.DEFINE, one) for one in (request.name, request.colocate_with) if one]
            return [*defined, *[(Right.APPEND, request.name)] * fills]
        case AddColumns(name=name):
            return [(Right.DEFINE, name), (Right.QUERY, name)]  # Errors show the types of fields.
        case Rename(name, new_name):
            # The caller may have more privileges on the new name, and so could read the rows.
            return [(Right.DEFINE, name), (Right.QUERY, name), (Right.DEFINE, new_name)]
        case SetOptions(name=name) | RetainTotals(name=name):
            return [(Right.DEFINE, name)]
        case SetReplicas(name=name):
            return [(Right.OPERATE, name)]
        case CheckIndex(name=name):
            return [(Right.OPERATE, name), (Right.QUERY, name)]  # Findings show values.
        case ShowQuarantined() | Release() | Export():
            return [(Right.OPERATE, ALL)]
    raise forbidden(
        f"the command {type(command).__name__} is refused because Alder defines no required "
        "privilege for it; report this as a bug"
    )
