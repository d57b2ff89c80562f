"""Summarizes a server's status on one screen: problems, live nodes and collections."""

import textwrap
from collections import Counter
from collections.abc import Sequence
from typing import Final

from alder.cli.health.problems import NO_PROBLEMS, problem_lines
from alder.cli.source_table import Row, behind, source_rows
from alder.client.cluster.model import role_name
from alder.client.cluster.status import ClusterStatus
from alder.states.source_state import State

_HEADS: Final = ("collection", "rows", "behind", "lag", "disk MB", "state")
_LINES_BELOW_PROBLEMS: Final = 10
"""The number of screen lines that are reserved for nodes, collections and the shell prompt."""


def screen(state: ClusterStatus, width: int, height: int) -> list[str]:
    """Returns a summary of the server's status that fits on one terminal screen.

    The summary has fewer than ``height`` lines. The screen must have at least 40 columns and 14
    lines.
    """
    lines = _first(
        problem_lines(state) or [NO_PROBLEMS], width, max(height - _LINES_BELOW_PROBLEMS, 4)
    )
    lines += ["", *textwrap.wrap(_nodes(state), width, subsequent_indent="  ", max_lines=2)]
    lines.append(f"Losing the disk would cost {state.saved.cost}." if state.saved else "")
    lines += _collections(state, width, max(height - len(lines) - 3, 2))
    lines.append("`alder status --all` shows everything.")
    return [_cut(line, width) for line in lines]


def _first(sentences: Sequence[str], width: int, height: int) -> list[str]:
    """Wraps messages to ``width``, and returns only the messages that fit into ``height`` lines.

    A long message is wrapped instead of truncated, because the end of the message says how to fix
    the problem.
    """
    wrapper = textwrap.TextWrapper(
        width, subsequent_indent="  ", break_on_hyphens=False, max_lines=height - 1
    )
    lines: list[str] = []
    for number, own in enumerate(map(wrapper.wrap, sentences)):
        if len(lines) + len(own) >= height:
            return [*lines, f"… and {len(sentences) - number:,} more"]
        lines += own
    return lines


def _nodes(state: ClusterStatus) -> str:
    roles = {name: role_name(node.role) for name, node in state.catalog.nodes.items()}
    live = Counter(role for name, role in roles.items() if name not in state.unreachable)
    live["controller"] = sum(one.live for one in state.controllers)
    counts = sorted(Counter([*roles.values(), *["controller"] * len(state.controllers)]).items())
    line = "nodes up: " + ", ".join(f"{role} {live[role]}/{count}" for role, count in counts)
    leaders = [one.node_id for one in state.controllers if one.leader]
    return f"{line}; leader: {leaders[0]}" if leaders and len(state.controllers) > 1 else line


def _collections(state: ClusterStatus, width: int, height: int) -> list[str]:
    """Builds the table of collections. Collections with problems or lag come first."""
    if not state.catalog.collections:
        return ["No collections yet; `alder ingest NAME FILE --create` makes one."]
    sources, unhealthy = source_rows(state, False), {one.collection for one in state.problems}
    names = sorted(
        state.catalog.collections,
        key=lambda one: (
            one not in unhealthy,
            not _states(sources[one]),
            behind(sources[one]) == "0",
            one,
        ),
    )
    shown = names if len(names) <= height else names[: height - 1]
    rows = [_HEADS, *(_cells(state, name, sources[name]) for name in shown)]
    first, *widths = (max(map(len, column)) for column in zip(*rows, strict=True))
    first = min(first, max(width - sum(widths) - 2 * len(widths), len(_HEADS[0])))
    lines = [
        "  ".join(
            [_cut(name, first).ljust(first), *map(str.rjust, numbers, widths), words]
        ).rstrip()
        for name, *numbers, words in rows
    ]
    return lines if shown is names else [*lines, f"… and {len(names) - len(shown):,} more"]


def _cells(state: ClusterStatus, name: str, sources: Sequence[Row]) -> tuple[str, ...]:
    is_whole = len(state.shards(name)) == len(state.catalog.collections[name].shards)
    lags_s = [one.lag_s for row in sources for one in row.lags]
    return (
        name,
        f"{state.rows(name):,}" if is_whole else "?",
        behind(sources),
        "?" if None in lags_s else f"{max(filter(None, lags_s), default=0):,.1f} s",
        f"{sum(one.disk_bytes for one in state.replicas(name).values()) / 1e6:,.1f}",
        _states(sources),
    )


def _states(sources: Sequence[Row]) -> str:
    return ", ".join(sorted({one for row in sources for one in row.states} - {State.READING}))


def _cut(text: str, width: int) -> str:
    return text if len(text) <= width else text[: width - 1] + "…"
