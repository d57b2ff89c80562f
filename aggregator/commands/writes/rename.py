"""``ALTER TABLE | VIEW NAME RENAME TO NAME``, with which dbt replaces its models.

A collection's name is also that of its topic and its directories. So a rename creates a copy and
then drops the original. It is refused where the copy would differ in more than its log times.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import ClassVar

from aggregator.commands.definitions import Creation
from aggregator.commands.log_reading import records_before
from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.parsing import plain_name, reader_after
from aggregator.commands.writes.appending import WRITTEN, Stored, allow_deletions, written
from aggregator.commands.writes.create import new_collection
from aggregator.commands.writes.drop import Drop
from aggregator.execution.model import Run
from alder.catalog.definitions import Definition
from alder.catalog.model import Collection, CollectionSettings
from alder.catalog.positions import PositionVector
from alder.common_errors import conflict, unsupported
from alder.conversion.arrow_ipc import to_bytes
from alder.conversion.log_records import TIMESTAMP_US
from alder.errors import AlderError, Reason
from alder.sql.tokens import Token
from alder.v1 import catalog_pb2, log_pb2
from alder_common.rpc.uploads import as_stream


@dataclass(frozen=True, slots=True)
class Rename:
    """Renames a table or a view. Views that read it keep the old name, as in DuckDB."""

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = WRITTEN
    name: str
    new_name: str

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row with the number of copied records and the position after them."""
        await server.queries.views([self.name])  # Waits if this server does not know the name yet.
        snapshot = server.follower.snapshot
        if view := snapshot.definitions.get(self.name):
            answer = await self._copy_view(run, server, view)
        elif collection := snapshot.collections.get(self.name):
            answer = await self._copy_collection(run, server, collection)
        else:
            raise AlderError(
                Reason.UNKNOWN_COLLECTION, f"write {self.name} in its exact letter case"
            )
        await Drop("VIEW" if view else "TABLE", self.name, keep_readers=True).run(run, server)
        return answer

    async def _copy_view(self, run: Run, server: Server, view: Definition) -> Answer:
        if len(view.versions) > 1 or view.accelerate:
            raise unsupported(
                "a view with several versions or with acceleration can't be renamed; create "
                "another view"
            )
        creation = Creation(view.kind, self.new_name, or_replace=False, if_not_exists=False)
        await creation.define(run, server, replace(view.newest, publisher=None))
        return Answer.of_rows(WRITTEN, [(0, None)])

    async def _copy_collection(self, run: Run, server: Server, old: Collection) -> Answer:
        declared, ends = old.settings.columns, await _ends(run, server, old)
        has_options = old.settings != CollectionSettings(columns=declared) or len(old.sources) > 1
        skips = any(one.skipped or one.begin_offset for one in old.sources[0].partitions)
        if old.erasures:
            raise unsupported(
                f"{old.name} can't be renamed after an ERASE; use CREATE TABLE ... AS"
            )
        # Log times order the versions of a key between partitions.
        if not declared or has_options or skips or (old.keyed and len(ends) > 1):
            raise unsupported(
                "only a table from CREATE TABLE without options can be renamed; create a view of "
                f"{old.name} instead"
            )
        request = catalog_pb2.CreateCollectionRequest(
            name=self.new_name,
            key_path=old.key_path,
            time_path=old.time_path,
            shard_by_path=old.shard_by_path,
            shards=len(old.shards) if not old.group else 0,
            colocate_with=old.name if old.group else "",
            replicas=old.replicas,
            log_partitions=len(ends),
            settings=old.settings.to_proto(),
        )
        async with new_collection(run, server, request) as new:
            if old.has_deletions:
                await allow_deletions(run, server, new)
            position = PositionVector()
            for partition, end in ends.items():
                async for _, records in records_before(run, server, self.name, partition, end):
                    data = to_bytes(records.drop_columns(TIMESTAMP_US))
                    copy = log_pb2.AppendRequest(topic=new.name, partition=partition, records=data)
                    left_s = server.queries.left_s(run)
                    appended = await server.guarded_log.append(as_stream(copy), left_s)
                    position = position.merged(PositionVector.from_proto(appended.token))
            answer = await written(run, server, new.name, Stored(sum(ends.values()), position))
            if await _ends(run, server, old) != ends:
                raise conflict(f"{old.name} got new rows while it was renamed; stop its writers")
        return answer


async def _ends(run: Run, server: Server, collection: Collection) -> dict[int, int]:
    request = log_pb2.OffsetsRequest(topic=collection.log_topic)
    found = await server.log.offsets(request, timeout_s=server.queries.left_s(run))
    return {one.partition: one.end_offset for one in found.partitions}


def parse(sql: str, first: Sequence[Token]) -> Rename | None:
    """Parses ALTER ... RENAME; returns None for other statements."""
    match [token.word for token in first]:
        case ["ALTER", "TABLE" | "COLLECTION" | "VIEW" as what, _, *rest] if "RENAME" in rest:
            reader = reader_after(sql, f"ALTER {what}", f"ALTER {what} NAME RENAME TO NAME")
            name = plain_name(reader)
            reader.expect_all("RENAME", "TO")
            new_name = reader.name()
            reader.end()
            return Rename(name, new_name)
    return None
