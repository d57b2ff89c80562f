"""Computes which offsets ``alder source seek`` skips. Does no I/O."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from alder.catalog.model import LOG_SOURCE
from alder.catalog.sources import Source
from alder.client import ClusterStatus
from alder.common_errors import conflict, invalid, unavailable
from alder.v1 import catalog_pb2

EARLIEST: Final = "earliest"
LATEST: Final = "latest"


def seeks_to(
    state: ClusterStatus, name: str, source: Source, position: str, partitions: Iterable[int]
) -> list[catalog_pb2.PartitionSeek]:
    """Returns the current offset and the target offset of a seek, for each chosen partition.

    Raises AlderError: INVALID_ARGUMENT if ``position`` is malformed, or UNAVAILABLE if it is
    ``latest`` and a partition's end offset is not known yet.
    """
    begins = {entry.partition: entry.begin_offset for entry in source.current_partitions}
    ends = {
        one.partition: one.end_offset
        for one in state.lags
        if (one.collection, one.source) == (name, source.name) and one.end_offset is not None
    }
    replicas = state.replicas(name).values()
    seeks = []
    for number in sorted(set(partitions) or begins):
        if position == EARLIEST:
            offset = begins.get(number, 0)
        elif position == LATEST:
            if number not in ends:
                raise unavailable(
                    f"the end offset of {source.name}/{number} is not known yet; try again, or "
                    "specify an offset"
                )
            offset = ends[number]
        elif position.isdecimal():
            offset = int(position)
        else:
            raise invalid(
                f"{position!r} is not a valid position; specify an offset, {EARLIEST} or {LATEST}"
            )
        current = max((one.positions[source.name, number] for one in replicas), default=0)
        seeks.append(catalog_pb2.PartitionSeek(partition=number, position=current, offset=offset))
    return seeks


def past_removed(
    state: ClusterStatus, name: str, source: Source, firsts: Mapping[int, int]
) -> Iterator[catalog_pb2.PartitionSeek]:
    """Yields the seeks that skip the records which a shard needs and the source no longer has.

    ``firsts`` contains the oldest retained offset of each partition. Shards may be at different
    positions, for example after a restore. Each shard then skips only what it lacks.

    Raises AlderError(CONFLICT) if the skip would put rows at risk that a replica still has.
    """
    for number, first in sorted(firsts.items()):
        by_shard: dict[int, dict[str, int]] = defaultdict(dict)
        for (shard, leaf), replica in state.replicas(name).items():
            by_shard[shard][leaf] = replica.positions[source.name, number]
        offsets = [offset for leaves in by_shard.values() for offset in leaves.values()]
        lowest, highest = min(offsets, default=first), max(offsets, default=first)
        if lowest >= first:
            continue
        if lowest < highest:
            _check_replicas_agree(name, by_shard, first)
            _check_none_empty(state, name, source)
            _check_no_later_skip(name, source, number, first, highest)
        yield catalog_pb2.PartitionSeek(partition=number, position=lowest, offset=first)


def _check_no_later_skip(name: str, source: Source, number: int, first: int, highest: int) -> None:
    """A seek cancels the skips after its position, which is wrong if a shard has passed them."""
    ranges = (
        one for entry in source.partitions if entry.partition == number for one in entry.skipped
    )
    if any(first < one.end and one.begin < highest for one in ranges):
        raise conflict(
            f"some shards of {name} have passed a later seek in {source.name}/{number}; restore "
            "the same backup on all leaves with `alder backup restore`, and seek again"
        )


def _check_replicas_agree(name: str, by_shard: Mapping[int, Mapping[str, int]], first: int) -> None:
    """Replicas of one shard must skip the same records, or their results would differ."""
    for shard, leaves in sorted(by_shard.items()):
        behind, ahead = min(leaves, key=leaves.__getitem__), max(leaves, key=leaves.__getitem__)
        if leaves[behind] < min(first, leaves[ahead]):
            remedy = (
                f"wait until {behind} has copied that replica; `alder shards` shows the progress"
                if leaves[ahead] >= first
                else "restore the same backup on both leaves with `alder backup restore`, and seek "
                "again"
            )
            raise conflict(
                f"the replica of {name}/{shard} on {ahead} has records that the one on {behind} "
                f"would skip; {remedy}"
            )


def _check_none_empty(state: ClusterStatus, name: str, source: Source) -> None:
    """With all removed offsets skipped, a repair would consider it safe to wipe the full shards."""
    for (shard, leaf), replica in sorted(state.replicas(name).items()):
        if not any(
            offset for key, offset in replica.positions.offsets.items() if key[0] == source.name
        ):
            last_resort = (
                f"rebuild all shards from the remaining records with `alder log accept-loss {name}`"
                if source.name == LOG_SOURCE
                else f"give up the rows of the removed records with `alder rebuild {name} "
                "--from-earliest`, after resuming the source"
            )
            raise conflict(
                f"{name}/{shard} on {leaf} has no record of {source.name}, so a seek would leave "
                f"it without the rows that other shards keep; restore that leaf with `alder backup "
                f"restore STORE --data DIR --only {leaf}`, or {last_resort}"
            )


def seek_text(source_name: str, seek: catalog_pb2.PartitionSeek) -> str:
    """Describes the offsets that a seek skips in one partition."""
    where = f"{source_name}/{seek.partition}"
    count = seek.offset - seek.position
    if count <= 0:
        return f"{where}: nothing is skipped; the position stays at offset {seek.position}"
    return f"{where}: skips {count:,} offsets, {seek.position} to {seek.offset - 1}"
