"""Stores how a collection's files were read; see :mod:`alder.catalog.conventions`. Does no I/O."""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from alder.catalog.conventions import DECISION_CHARACTERS_MAX, DECISIONS_MAX, FILE_WIDE
from alder.catalog.model import Collection, Snapshot
from controller.changes import Change, PutCollection


def add_decisions(
    snapshot: Snapshot, collection: Collection, decisions: Iterable[str]
) -> Sequence[Change]:
    """Adds decisions to a collection, and to the other copy of a running rebuild.

    Those about columns are left out beyond the limits, so that no file makes the catalog large.
    """
    known = set(collection.file_decisions)
    for decision in decisions:
        has_space = len(known) < DECISIONS_MAX and len(decision) <= DECISION_CHARACTERS_MAX
        if has_space or decision in FILE_WIDE:
            known.add(decision)
    if len(known) == len(collection.file_decisions):
        return ()
    return [
        PutCollection(replace(copy, file_decisions=tuple(sorted(known))))
        for copy in snapshot.collections.values()
        if copy.log_topic == collection.log_topic
    ]
