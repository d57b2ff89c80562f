"""Lists a server's problems and how to fix them, one per line. Root causes are listed first."""

from collections.abc import Iterator, Sequence
from typing import Final

from alder.cli.health.checks import Finding, Level, of_machines
from alder.client.cluster.status import ClusterStatus, Problem
from alder.states.source_state import problems
from alder.system.terminal import printable
from alder.v1 import catalog_pb2

NO_PROBLEMS: Final = "No problems."


def problem_lines(state: ClusterStatus, by_partition: bool = False) -> list[str]:
    """One line per problem or warning; empty if the server is healthy."""
    findings = [*of_nodes(state), *of_machines(state.machines)]
    lines = [
        *(str(one) for one in findings if one.level is Level.FAILED),
        *of_data(state, by_partition),
        *(f"warning: {one}" for one in findings if one.level is Level.WARNING),
        *(f"warning: {one}" for one in (*state.warnings, *_quarantined(state))),
    ]
    return list(map(printable, lines))


def of_nodes(state: ClusterStatus) -> Iterator[Finding]:
    """Reports nodes that are down, or can't be reached at their port."""
    catalog = state.catalog
    owners = {leaf for one in catalog.collections.values() for leaf in one.shards_by_leaf()}
    for name in state.unreachable:
        node, level = catalog.nodes.get(name), Level.FAILED
        if node and node.live:
            where = (
                f" at {node.address}; check that this port is open, and" if node.address else ";"
            )
            message = f"no response{where} see the node's log"
        elif name in owners:
            message = "the node is down, so its replicas are unavailable; start it again"
        else:
            level = Level.WARNING
            message = f"the node is down; start it, or run `alder nodes remove {name}`"
        yield Finding("ports", level, name, message)


def of_data(state: ClusterStatus, by_partition: bool = False) -> Iterator[str]:
    """Reports problems with logs, replicas and sources."""
    if state.catalog.collections and not state.catalog.live_nodes(catalog_pb2.NODE_ROLE_TAILER):
        yield "no tailer is running, so queries see no new records; start one"
    yield from _problems(state.problems)
    for leaf in state.leaves:
        for one in (shard for shard in leaf.shards if shard.damage):
            yield f"{one.collection}/{one.shard} is damaged: {one.damage} (on {leaf.node_id})"
    for reports in [[one] for one in state.progress()] if by_partition else [state.progress()]:
        yield from problems(reports).values()


def _problems(found: Sequence[Problem]) -> Iterator[str]:
    by_message: dict[str, list[Problem]] = {}
    for one in found:
        by_message.setdefault(one.message, []).append(one)
    for message, (first, *others) in by_message.items():
        more = f" (and {len(others):,} more)" if others else ""
        state = first.state.replace("_", " ")
        where = ", ".join(filter(None, (first.collection, first.part)))
        yield f"{where}{more}: {state}: {message}"


def _quarantined(state: ClusterStatus) -> Iterator[str]:
    shards = (one for leaf in state.leaves for one in leaf.shards)
    for name in sorted({one.collection for one in shards if one.quarantined}):
        yield f"{name} has records that can't be decoded; `alder quarantine {name} list` says why"
