"""Golden plans: what leaves are sent for a few hundred statements, most of them generated.

Leaves find stored partials and rollups by the fingerprint of a fragment. So a changed fingerprint
makes them build these again after an upgrade. `pytest --rewrite` records a deliberate change.
"""

import json
from pathlib import Path

import documents
import generated_lists
import pytest
from aggregator_truth import EVENTS, PEOPLE
from planner_model import Planning
from transcript import read

from alder.errors import AlderError
from leaf.snapshot.partial_cache import fingerprint

FILES = sorted((Path(__file__).parent / "plans").glob("*.txt"))
SHOWN_CHARACTERS = 240
LOGS = [
    {"m": "timed out", "level": "error", "ms": 7, "tags": ["a"], "geo": [2.3, 48.8]},
    {"m": "fine", "seen": "2026-03-01T08:00:00Z", "who": {"name": "Zoë"}, "lat": 1.5, "lon": 2.5},
]


@pytest.fixture(scope="module")
def planning():
    planning = Planning(
        {
            "docs": map(json.loads, documents.generated(60)),
            "refs": map(json.loads, documents.generated_refs(20)),
            "carts": generated_lists.documents(1, 40),
            "ev": EVENTS,
            "pe": PEOPLE,
            "logs": LOGS,
            "flags": [{"on": True, "n": 1, "s": "a"}],
        }
    )
    yield planning
    planning.close()


def describe_plan(planning, sql, zone):
    try:
        plan = planning.plan(sql, time_zone=zone)
    except AlderError as error:
        return f"{error.reason.name}: {error.message}"
    lines = [plan.plan_class.label]
    for one in plan.reads:
        fragment = one.fragment
        terms = " ".join(f"[{term.path} {term.operator}]" for term in fragment.terms)
        digest = fingerprint(fragment, keyed=False).hex()[:12]
        lines.append(f"{one.collection} {digest} {fragment.sql[:SHOWN_CHARACTERS]} {terms}".strip())
    return "\n".join(lines)


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_fragments_are_as_recorded(planning, path, pytestconfig):
    """A block's comment, if it has one, is its time zone."""
    blocks = read(path)
    plans = [describe_plan(planning, one.command, one.comment.removeprefix("# ")) for one in blocks]
    if pytestconfig.getoption("--rewrite"):
        texts = (
            "\n".join(filter(None, [block.comment, block.command, "----", plan]))
            for block, plan in zip(blocks, plans, strict=True)
        )
        path.write_text("\n\n".join(texts) + "\n")
        return
    for block, plan in zip(blocks, plans, strict=True):
        assert plan == block.expected, block.command
