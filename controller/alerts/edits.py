"""Computes the changes of stored alerts, and what users may see of them. Does no I/O."""

from collections.abc import Iterable, Mapping, Sequence
from copy import deepcopy
from typing import Final

from alder.auth.model import UNRESTRICTED, Identity, Right
from alder.catalog.definitions import unpinned
from alder.catalog.model import Snapshot, check_collection_name
from alder.catalog.positions import PositionVector, vectors_of_text
from alder.common_errors import conflict, over_limit
from alder.errors import AlderError, Reason
from alder.v1 import alert_pb2
from alder.v1.alert_pb2 import Alert, AlertNotification
from alder_common.cluster.work_states import is_sink
from controller.alerts import holds
from controller.changes import CatalogState, Change, PurgeJournal, PutAlert, RemoveAlert
from controller.settings import ControllerSettings

HISTORY_MAX: Final = 20
_ERROR_REMOVED: Final = "the query failed, and is being evaluated again"


def created(
    state: CatalogState,
    request: alert_pb2.CreateAlertRequest,
    secret: bytes,
    settings: ControllerSettings,
    caller: Identity = UNRESTRICTED,
    now_us: int = 0,
) -> Sequence[Change]:
    """Creates or replaces an alert. Raises AlderError(INVALID_ARGUMENT, LIMIT, ALREADY_EXISTS)."""
    check_collection_name(request.name, "alert")
    if request.HasField("pause"):
        sink = deepcopy(_named(state, request.name, wants_sink=True))
        sink.is_paused = request.pause
        return [restarted(sink, state)]
    known, definition = state.alerts.get(request.name), request.definition
    kind = "sink" if definition.HasField("sink") else "alert"
    if known is not None and is_sink(known) != (kind == "sink"):
        other = "a sink" if is_sink(known) else "an alert"
        raise AlderError(Reason.ALREADY_EXISTS, f"{known.name} is {other}; use another name")
    if definition.ByteSize() > settings.definition_bytes_max:
        raise over_limit(
            f"the {kind} has {definition.ByteSize()} bytes, the limit is "
            f"{settings.definition_bytes_max}; move parts of its query into views"
        )
    if known is None and len(state.alerts) >= settings.alerts_max:
        raise over_limit(
            f"there are {len(state.alerts)} alerts and sinks, which is the limit (alerts_max); "
            "drop some, or combine similar ones with GROUP BY"
        )
    if known is None:
        caller.check_count("alerts", state.alerts)
    if known is not None and not request.or_replace:
        raise AlderError(
            Reason.ALREADY_EXISTS,
            f"the {kind} {request.name} exists; write CREATE OR REPLACE {kind.upper()}, or use "
            "another name",
        )
    # Another user must get neither the secret nor the rows of the previous publisher.
    if known is None or _lasting_parts(known.definition) != _lasting_parts(definition):
        alert = Alert(name=request.name, secret=secret)
    elif known.definition.reads != definition.reads:
        alert = _without_values(known)
    else:
        alert = deepcopy(known)
    alert.definition.CopyFrom(definition)
    _note_reads(alert, state.snapshot)
    held = _first_holds(alert, state, caller, now_us) if is_sink(alert) else ()
    return [restarted(alert, state), *held]


def _lasting_parts(definition: alert_pb2.AlertDefinition) -> object:
    """A replacement with other values is a new alert or sink."""
    if not definition.HasField("sink"):
        return definition.publisher.user
    return definition.sink.target, definition.sink.without_snapshot, [*definition.key]


def _first_holds(sink: Alert, state: CatalogState, caller: Identity, now_us: int) -> list[Change]:
    for other in state.alerts.values():
        if other.name != sink.name and other.definition.sink.target == sink.definition.sink.target:
            raise conflict("another sink has the same target; each needs one of its own")
    cut = _cut_of(sink.definition.position)
    for name in cut:
        caller.require(Right.DEFINE, name)  # Its rows may now outstay their retention.
    if sink.state.HasField("mark"):
        cut = {**cut, **_cut_of(sink.state.mark.position)}
    return [*holds.follow_sink(state.snapshot, sink.name, cut, now_us)]


def moved_holds(sink: Alert, snapshot: Snapshot, now_us: int) -> list[Change]:
    """The changes with which the holds follow a sink's stored progress."""
    if not sink.state.HasField("mark") or sink.state.error:
        return []
    return [*holds.follow_sink(snapshot, sink.name, _cut_of(sink.state.mark.position), now_us)]


def _cut_of(position: str) -> Mapping[str, PositionVector]:
    return vectors_of_text(position) if position.partition("#")[0] else {}


def dropped(state: CatalogState, request: alert_pb2.DropAlertRequest) -> Sequence[Change]:
    """Drops an alert. Raises AlderError(UNKNOWN_COLLECTION)."""
    if request.if_exists and request.name not in state.alerts:
        return []
    name = _named(state, request.name, request.is_sink).name
    return [RemoveAlert(name), *holds.follow_sink(state.snapshot, name, {}, 0)]


def _named(state: CatalogState, name: str, wants_sink: bool) -> Alert:
    known, kind = state.alerts.get(name), "sink" if wants_sink else "alert"
    if known is None or is_sink(known) != wants_sink:
        message = f"there is no {kind} {name!r}; see SHOW {kind.upper()}S"
        raise AlderError(Reason.UNKNOWN_COLLECTION, message)
    return known


def updated(
    known: Alert | None, request: alert_pb2.UpdateAlertRequest, snapshot: Snapshot, now_us: int
) -> Alert:
    """Applies an aggregator's progress. Raises AlderError(CONFLICT) if that is out of date."""
    if known is None or known.generation != request.generation:
        raise conflict(f"the alert {request.name} was dropped or restarted")
    alert = deepcopy(known)
    if request.HasField("state"):
        if request.version != alert.version:
            raise conflict(f"the state of the alert {alert.name} has changed; read it again")
        alert.version += 1
        alert.state.CopyFrom(request.state)
        _note_reads(alert, snapshot)
        if request.HasField("notification"):
            alert.sequence += 1
            alert.pending.append(request.notification)
            alert.pending[-1].sequence = alert.sequence
    if alert.pending and alert.pending[0].id == request.sent:
        alert.delivery_error = request.delivery_error
        if not request.delivery_error:
            alert.history.append(_summary(alert.pending.pop(0)))
            alert.history[-1].delivered_us = now_us
            del alert.history[:-HISTORY_MAX]
    return alert


def erased(state: CatalogState, collection: str) -> Sequence[Change]:
    """Removes all values that alerts may have from a collection, for an erasure in it.

    The restart keeps an aggregator from storing rows that it read before the erasure.
    """
    changes = [
        restarted(_without_values(one), state, keeps_position=True)
        for one in state.alerts.values()
        if collection in {*one.has_read, *_read_through(one.definition.reads, state.snapshot)}
    ]
    return [*changes, PurgeJournal()]


def restarted(alert: Alert, state: CatalogState, keeps_position: bool = False) -> PutAlert:
    """Restarts an alert. Without a position, it compares its keys with the current result."""
    alert = deepcopy(alert)
    alert.generation = state.snapshot.revision + 1
    if alert.state.position and not keeps_position:
        alert.state.position = ""
    return PutAlert(alert)


def shown(alert: Alert, caller: Identity, evaluated_us: int) -> Alert:
    """What a user may see of an alert. Counts and errors reveal data, and a URL may be a secret."""
    is_own = alert.definition.publisher.user == caller.user
    if not is_own and not all(caller.may(Right.QUERY, name) for name in alert.has_read):
        return Alert(name=alert.name, is_sink=is_sink(alert))
    visible = Alert(
        name=alert.name,
        definition=alert.definition,
        pending=map(_summary, alert.pending),
        history=alert.history,
        delivery_error=alert.delivery_error,
        evaluated_us=evaluated_us,
        is_paused=alert.is_paused,
        is_sink=is_sink(alert),
    )
    if alert.HasField("state"):
        visible.state.CopyFrom(alert.state)
        visible.state.ClearField("keys")
    if not is_own and not caller.is_admin:
        visible.definition.ClearField("webhook")
    return visible


def _summary(notification: AlertNotification) -> AlertNotification:
    summary = deepcopy(notification)
    for changes in summary.fired, summary.resolved:
        changes.CopyFrom(alert_pb2.AlertChanges(count=changes.count))
    return summary


def _without_values(alert: Alert) -> Alert:
    alert = deepcopy(alert)
    for one in alert.pending:
        one.fired.rows.clear()
        one.resolved.rows.clear()
    if alert.state.error:
        alert.state.error = _ERROR_REMOVED  # An error can quote a value.
    return alert


def _note_reads(alert: Alert, snapshot: Snapshot) -> None:
    existing = {*snapshot.collections, *snapshot.definitions}
    earlier = existing.intersection(alert.has_read)
    alert.has_read[:] = sorted(earlier | _read_through(alert.definition.reads, snapshot))


def _read_through(reads: Iterable[str], snapshot: Snapshot) -> set[str]:
    """These tables, and all that any version of the views among them reads."""
    found: set[str] = set()
    waiting = list(reads)
    while waiting:
        name = unpinned(waiting.pop())[0]
        if name not in found and (view := snapshot.definitions.get(name)):
            waiting += {read for version in view.versions for read in version.reads}
        found.add(name)
    return found
