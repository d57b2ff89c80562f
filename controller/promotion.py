"""Keeps a restored or forked server from acting as its original until it is promoted. No I/O.

The original may still run, and the backup knows nothing of what was revoked after it. So the copy
sends no notification, leaves replication slots alone, and refuses the credentials of the backup.
"""

from collections.abc import Iterator, Sequence
from copy import deepcopy
from dataclasses import replace

from alder.auth.access_list import AccessList
from alder.catalog.identity import ServerIdentity
from alder.states.health import State
from alder.v1.common_pb2 import Problem
from alder_common.cluster.work_states import is_sink
from controller.alerts.edits import restarted
from controller.changes import CatalogState, Change, PutAccess, PutIdentity


def hold(state: CatalogState, identity: ServerIdentity) -> Sequence[Change]:
    """Gives a restored catalog its identity, and holds whatever it shares with its original."""
    changes: list[Change] = [PutIdentity(replace(identity, is_held=_reaches_out(state)))]
    if state.snapshot.access:
        changes.append(_put_access(state, is_held=True))
    return changes


def promote(state: CatalogState) -> Sequence[Change]:
    """Ends the hold, if there is one."""
    snapshot, changes = state.snapshot, list[Change]()
    if snapshot.identity.is_held:
        changes.append(PutIdentity(replace(snapshot.identity, is_held=False)))
        # A restart ends their back-off, so that the waiting notifications are sent at once.
        changes += [restarted(one, state, keeps_position=True) for one in state.alerts.values()]
    if snapshot.access.message.is_held:
        changes.append(_put_access(state, is_held=False))
    return changes


def held_message(state: CatalogState) -> str:
    """Says what a server holds back, and how to end that; empty if it holds nothing."""
    held = list(_held(state))
    if not held:
        return ""
    remedy = "run `alder backup promote`"
    if state.snapshot.access.message.is_held:
        remedy = f"review `alder token list`, and {remedy}, both with --secret-file"
    return (
        f"this server is a restored copy, so {', and '.join(held)}. If it replaces its original, "
        f"{remedy}"
    )


def problems(state: CatalogState) -> list[Problem]:
    """The hold, as a problem for ``alder status``."""
    message = held_message(state)
    return [Problem(part="server", state=State.HELD, message=message)] if message else []


def _held(state: CatalogState) -> Iterator[str]:
    if state.snapshot.identity.is_held and state.alerts:
        yield (
            "notifications of alerts wait"
            if not any(map(is_sink, state.alerts.values()))
            else "sinks and alerts send nothing"
        )
    if state.snapshot.identity.is_held and _follows_database(state):
        yield "PostgreSQL sources are not read"
    if state.snapshot.access.message.is_held:
        yield "only the node secret and new tokens are accepted"


def _reaches_out(state: CatalogState) -> bool:
    return bool(state.alerts) or _follows_database(state)


def _follows_database(state: CatalogState) -> bool:
    collections = state.snapshot.collections.values()
    return any(source.kind.is_database for one in collections for source in one.sources)


def _put_access(state: CatalogState, is_held: bool) -> PutAccess:
    message = deepcopy(state.snapshot.access.message)
    message.is_held = is_held
    for token in message.tokens.values():
        token.is_held = is_held
    return PutAccess(AccessList(message))
