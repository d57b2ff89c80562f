"""Decides when a dropped collection counts as dropped in the store, and what it may still hold.

A user may copy a collection and then drop it. If the drop reached the store before the copy, a
restore would have neither. So a restore brings a collection back until its last point says that it
is gone, and that point waits until all other collections are saved.
"""

import math
import time
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from functools import partial

from alder.catalog import model
from alder_common.backup import points
from alder_common.backup.point_choice import time_text
from alder_server.saving.point_writer import PointWriter
from alder_server.saving.turns import Turns


@dataclass(eq=False, repr=False)
class Drops:
    """Use it on the controller's event loop. Methods raise AlderError."""

    writer: PointWriter
    turns: Turns
    grace_s: float
    latest_s: float = -math.inf
    """When the last drop began."""
    _times: dict[str, tuple[float, int]] = field(default_factory=dict)
    """When each unrecorded drop began, by the monotonic clock and by that of the log."""
    _entries: dict[str, model.Collection] = field(default_factory=dict)

    def begin(self, topic_id: str) -> None:
        """Notes the time of a drop."""
        self.latest_s = time.monotonic()
        self._times[topic_id] = self.latest_s, self.writer.log.now_us()

    async def record(self, topic_ids: Collection[str], saved_s: Mapping[str, float]) -> None:
        """Begins grace periods. ``saved_s`` says up to when each of the log's topics is saved."""
        writer, pinned = self.writer, {*await self.writer.archiver.pinned()}
        complete_s = min((saved_s.get(one, -math.inf) for one in writer.entries), default=math.inf)
        unmarked = (one for one, own in writer.stored.items() if not points.is_dropped(own))
        # A catalog from an old backup lacks collections that the log still has.
        for topic_id in {*unmarked, *pinned} - {points.OF_CATALOG, *topic_ids, *writer.entries}:
            if topic_id not in self._times:
                self.begin(topic_id)
            begun_s, at_us = self._times[topic_id]
            is_due = max(complete_s, time.monotonic() - self.grace_s) >= begun_s
            if is_due and not self.turns.of(topic_id).locked():
                await writer.note_dropped(topic_id, at_us)
                await writer.archiver.release(topic_id)
                del self._times[topic_id]

    async def forerunners(self, collection: model.Collection) -> list[str]:
        """Describes the restorable dropped collections whose rows this one may have taken over."""
        writer, found = self.writer, dict[str, int]()
        self._entries = {one: at for one, at in self._entries.items() if one in writer.stored}
        for topic_id in writer.stored.keys() - {points.OF_CATALOG, *writer.entries}:
            own = writer.stored[topic_id]
            if not (real := [one for one in own if one.definition != points.DROPPED]):
                continue
            old = await self._entry(real[-1])
            # A copy of a table has its declared columns, and may have more by now.
            columns = old.settings.columns
            may_be_copied = columns and columns == collection.settings.columns[: len(columns)]
            if may_be_copied or old.name in (collection.name, collection.storage_name):
                at_us = self._times[topic_id][1] if topic_id in self._times else own[-1].saved_us
                found[old.name] = max(found.get(old.name, 0), at_us)
        return [
            f"not checked: the {name} dropped at {time_text(at_us)}, in its grace period"
            for name, at_us in sorted(found.items())
        ]

    async def _entry(self, point: points.Point) -> model.Collection:
        if point.subject not in self._entries:
            reader = self.writer.reader
            content = await reader.run(partial(points.read_point, reader.store, point))
            self._entries[point.subject] = model.Collection.from_proto(content.collections[0])
        return self._entries[point.subject]
