"""Chooses the time to which each collection is restored, so that no commit is divided. No I/O.

The points of collections are written one by one. So after a crash, one of them may have a commit
that another lacks, and must be restored to just before that commit. The same holds for the points
of the catalog. A time that the operator has chosen may also be inside a commit.
:mod:`alder_log.archive.commit_summary` says what points know.
"""

import uuid
from collections.abc import Mapping
from typing import NamedTuple

from alder.catalog.positions import EVERY_COLLECTION, PositionVector
from alder.common_errors import invalid
from alder.v1.storage_pb2 import SavedLog
from alder_common.backup.point_choice import time_text
from alder_common.backup.points import OF_CATALOG
from alder_common.records.erasures import log_positions
from alder_log.archive.commit_summary import CATALOG, SECOND_US, is_divided_at
from alder_log.topics import TopicSpec


class _Chosen(NamedTuple):
    """A collection's saved log, of which the records up to ``until_us`` are restored."""

    name: str
    log: SavedLog
    until_us: int


class RestoreTimes:
    """Compose the points with :meth:`of` and :meth:`note`, until :meth:`move_back` is False."""

    def __init__(self, at_us: int | None) -> None:
        self._wanted_us = at_us
        self._limits_us: dict[str, int] = {}
        """By topic id, for the collections that must end earlier than wanted."""
        self._checked_us: set[int] = set()
        """Times that are known to be inside no commit."""
        self._chosen: dict[str, _Chosen] = {}
        self._catalog_us, self._is_catalog_newest = 0, True
        self._edited_us: Mapping[str, int] = {}
        self._next_id = 0
        self.undone_us: set[int] = set()
        """The end times of the commits whose edits are left out, because their rows are missing."""
        self._undone_id_end = 0
        """The tables of these commits were private before, and so have lower collection ids."""

    def of(self, topic_id: str) -> int | None:
        """The time to which a topic or ``OF_CATALOG`` is restored; None for its newest point."""
        return self._limits_us.get(topic_id, self._wanted_us)

    def limit(self, topic_id: str, time_us: int) -> None:
        """Restores a topic to this time at most."""
        self._limits_us[topic_id] = min(time_us, self.of(topic_id) or time_us)

    def note(self, topic_id: str, name: str, log: SavedLog, is_cut: bool) -> None:
        """Notes the log that is used for a topic. ``is_cut``: it is cut at the topic's time."""
        time_us = self.of(topic_id) if is_cut else None
        if log.partitions:
            until_us = log.time_us - 1 if time_us is None else min(time_us, log.time_us - 1)
            self._chosen[topic_id] = _Chosen(name, log, until_us)

    def note_catalog(
        self, saved_us: int, edited_us: Mapping[str, int], next_id: int, is_newest: bool
    ) -> None:
        """Notes the catalog's point. ``edited_us`` is empty if there is no earlier one.

        ``next_id`` is its next collection id. The newest point has the edits of every commit in
        the store, because it is written first.
        """
        if self.undone_us & ({*self._edited_us.values()} - {*edited_us.values()}):
            self._undone_id_end = max(self._undone_id_end, self._next_id)
        self._catalog_us, self._edited_us, self._is_catalog_newest = saved_us, edited_us, is_newest
        self._next_id = next_id

    def is_undone(self, collection_id: int, first_saved_us: int) -> bool:
        """True if a collection that the catalog lacks may be from a commit that is left out."""
        return collection_id < self._undone_id_end and first_saved_us > min(self.undone_us)

    def move_back(self) -> bool:
        """Moves the times of the topics that have part of a commit. False if there are none."""
        has_moved = False
        for topic_id, chosen in self._chosen.items():
            limit_us = self._outside_commits(chosen.until_us, chosen.log)
            for shared in chosen.log.shared:
                if other_us := self._until_us(shared.topic):
                    periods = zip(shared.first_us, shared.end_us, strict=True)
                    first_us = next((first for first, end in periods if end > other_us + 1), None)
                    if first_us is not None and first_us <= chosen.until_us:
                        limit_us = min(limit_us, max(first_us - 1, other_us))
            if (edited_us := self._edited_us.get(topic_id, 0)) > chosen.until_us + 1:
                self.undone_us.add(edited_us)
                self._limits_us[OF_CATALOG], has_moved = self._catalog_us - 1, True
            # A topic that can't be cut at its limit stays at a later time, which is reported.
            if limit_us < chosen.until_us and limit_us < (self.of(topic_id) or limit_us + 1):
                self._limits_us[topic_id], has_moved = limit_us, True
        return has_moved

    def notes(self) -> list[str]:
        """Tells the operator which collections end earlier, and why."""
        times_us = {key: (chosen.name, chosen.until_us) for key, chosen in self._chosen.items()}
        times_us[OF_CATALOG] = "the catalog", self._catalog_us
        return [
            f"{name} is as of {time_text(until_us, is_exact=True)}, so that it has only whole "
            "commits"
            for key, (name, until_us) in times_us.items()
            if key in self._limits_us
        ]

    def _until_us(self, topic_key: bytes) -> int:
        """Up to when a topic or the catalog is restored; 0 if that holds nothing back."""
        if topic_key == CATALOG:
            return 0 if self._is_catalog_newest else self._catalog_us
        chosen = self._chosen.get(str(uuid.UUID(bytes=topic_key)))
        return chosen.until_us if chosen else 0

    def _outside_commits(self, time_us: int, log: SavedLog) -> int:
        """The latest time up to ``time_us`` that is known to divide none of a log's commits."""
        if time_us in self._checked_us:
            return time_us
        if time_us < log.commits_since_us:
            time_us -= time_us % SECOND_US
        for commit in log.commits:
            if is_divided_at(commit, time_us):
                self._checked_us.add(commit.first_us - 1)
                return commit.first_us - 1
        return time_us


def check_commits_known(
    logs: Mapping[TopicSpec, SavedLog], to: Mapping[str, PositionVector]
) -> None:
    """Raises AlderError(INVALID_ARGUMENT) unless the points know all commits after ``to``."""
    for spec, log in logs.items():
        wanted = to.get(spec.name, to.get(EVERY_COLLECTION))
        if wanted is None or not log.commits_since_us:
            continue
        known = (commit.before for commit in log.commits if commit.end_us > log.commits_since_us)
        since = log_positions(next(known, [partition.end for partition in log.partitions]))
        if any(wanted[key] < since[key] for key in wanted):
            raise invalid(
                f"the restore points of {spec.name} don't know whether positions before {since} "
                "are inside a commit; choose a time with --at, or a backup with --id"
            )
