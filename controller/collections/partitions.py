"""Registers the partitions of a source: its files, or the partitions of its Kafka topic.

Stored positions refer to a partition by its number, so a number is never reused.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from urllib.parse import urlencode

from alder.catalog.file_url import FileUrl
from alder.catalog.lake_url import LakeUrl
from alder.catalog.model import Collection, Snapshot, next_name
from alder.catalog.sources import Source, SourcePartition
from alder.common_errors import conflict, invalid, over_limit
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2
from controller.changes import Change, PutCollection
from controller.collections import connectors, gone_files
from controller.collections.file_assignment import files_of, with_files, with_new_names
from controller.collections.requests import TEXT_CHARACTERS_MAX, found_source
from controller.settings import ControllerSettings


def registered(
    collection: Collection,
    source: Source,
    request: catalog_pb2.RegisterPartitionsRequest,
    settings: ControllerSettings,
) -> Source:
    """Adds the partitions that a tailer has discovered to a source, and returns the new source.

    Returns the source unchanged if no partition is new.

    Raises AlderError(INVALID_ARGUMENT, IDENTITY_CHANGED, CONFLICT, LIMIT).
    """
    if source.kind.is_stream:
        found = [SourcePartition.from_proto(entry) for entry in request.found]
        return registered_topic(source, request.topic_id, found, settings.files_max)
    files = files_of(request.files)
    names = (*(file.name for file in files), *request.renamed.values())
    if any(not 0 < len(name) <= TEXT_CHARACTERS_MAX for name in names):
        raise invalid(f"a file's name must have 1 to {TEXT_CHARACTERS_MAX} characters")
    # Blocks are not searched for names, so the tailer must have compared with all of them.
    if (request.known_files, request.round) != (source.file_count, source.changes.round):
        raise conflict(f"the tailer lacks files of {source.name}")
    source = with_new_names(source, request.renamed) if request.renamed else source
    after = with_files(source, files, collection.builds_on_earlier)
    if after.file_count > settings.files_max:
        raise over_limit(f"a source may have at most {settings.files_max} files; combine some")
    return replace(after, changes=gone_files.with_gone(collection, source, after, request))


def registration(
    snapshot: Snapshot,
    collection: Collection,
    request: catalog_pb2.RegisterPartitionsRequest,
    settings: ControllerSettings,
) -> Sequence[Change]:
    """The catalog changes for :func:`registered`."""
    before = found_source(collection, request.source)
    if request.table_format:
        return _with_table(snapshot, collection, before, request)
    after = registered(collection, before, request, settings)
    if after == before:
        return ()
    if not before.kind.is_stream:
        return gone_files.put_files(snapshot, collection, before, after)
    sources = tuple(after if one is before else one for one in collection.sources)
    return [PutCollection(replace(collection, sources=sources))]


def _with_table(
    snapshot: Snapshot,
    collection: Collection,
    source: Source,
    request: catalog_pb2.RegisterPartitionsRequest,
) -> Sequence[Change]:
    """Makes a source without files read the table that its URL means. Raises AlderError."""
    if source.partitions or source.kind.is_connector or collection.topic:
        return ()
    given = FileUrl.parse(source.url).options
    kept = {name: value for name, value in given.items() if name not in ("format", "removed")}
    url = f"{request.table_folder}?{urlencode({'format': request.table_format, **kept}, safe='/,')}"
    LakeUrl.parse(url)
    if next_name(collection.name) in snapshot.collections:
        raise conflict(f"{collection.name} is being rebuilt")
    if any(one.url == url for one in collection.sources):
        raise invalid(f"another source reads {url} already; remove {source.name}")
    sources = tuple(replace(one, url=url) if one is source else one for one in collection.sources)
    connectors.check_added(snapshot, after := replace(collection, sources=sources), [url])
    return (PutCollection(after),)


def registered_topic(
    source: Source, topic_id: str, found: Iterable[SourcePartition], partitions_max: int
) -> Source:
    """Adds newly discovered Kafka partitions to a source, and returns the resulting source.

    The first registration sets the start offsets. A partition that is found later is read from its
    first record, so that records written before its discovery are not lost. Partitions are never
    removed. A Kafka topic can't shrink, so if the brokers list fewer partitions than before, their
    list is incomplete.

    Raises AlderError: IDENTITY_CHANGED if the topic was deleted and created again, INVALID_ARGUMENT
    if the partitions are not numbered from 0 without a gap, LIMIT if there are too many partitions.
    """
    if source.topic_id and topic_id != source.topic_id:
        raise AlderError(
            Reason.IDENTITY_CHANGED,
            f"the topic of {source.shown_url} was deleted and created again; to read the new "
            f"topic, remove the source with `alder source NAME remove {source.name}` and add it "
            "again",
            source=source.name,
        )
    known = {entry.partition: entry for entry in source.partitions}
    for entry in found:
        begin_offset = 0 if source.topic_id else entry.begin_offset
        known.setdefault(entry.partition, SourcePartition(entry.partition, "", "", begin_offset))
    if sorted(known) != list(range(len(known))) or not known:
        raise invalid(
            f"the partitions {sorted(known)} of {source.shown_url} are not numbered from 0 "
            "without gaps"
        )
    if len(known) > partitions_max:
        raise over_limit(
            f"the topic is too large: a source may have at most {partitions_max} partitions"
        )
    if len(known) == len(source.partitions):
        return source
    partitions = tuple(known[number] for number in sorted(known))
    first = source.first_partitions if source.partitions else len(partitions)
    return replace(source, topic_id=topic_id, partitions=partitions, first_partitions=first)
