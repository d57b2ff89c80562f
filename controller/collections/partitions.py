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
from controller.collections import connectors
from controller.collections.file_assignment import files_of, with_files
from controller.collections.requests import TEXT_CHARACTERS_MAX, found_source
from controller.settings import ControllerSettings


def registered(
    source: Source,
    request: catalog_pb2.RegisterPartitionsRequest,
    settings: ControllerSettings,
) -> Source:
    """Adds the partitions that a tailer has discovered to a source, and returns the new source.

    Returns the source unchanged if no partition is new.

    Raises AlderError(INVALID_ARGUMENT, IDENTITY_CHANGED, CONFLICT, LIMIT).
    """
    found = [SourcePartition.from_proto(entry) for entry in request.found]
    if source.kind.is_stream:
        return registered_topic(source, request.topic_id, found, settings.files_max)
    files = files_of(request.files)
    names = [*(entry.name for entry in found), *request.files.names]
    if any(not 0 < len(name) <= TEXT_CHARACTERS_MAX for name in names):
        raise invalid(f"a file's name must have 1 to {TEXT_CHARACTERS_MAX} characters")
    # Blocks are not searched for names, so the tailer must have compared with all of them.
    must_be_current = files or any(entry.blocks for entry in source.partitions)
    if must_be_current and request.known_files != source.file_count:
        raise conflict(f"the tailer lacks files of {source.name}")
    after = registered_files(source, found, reread=request.reread)
    after = with_files(after, files) if files else after
    if after.file_count > settings.files_max:
        raise over_limit(f"a source may have at most {settings.files_max} files; combine some")
    return after


def registration(
    snapshot: Snapshot,
    collection: Collection,
    request: catalog_pb2.RegisterPartitionsRequest,
    settings: ControllerSettings,
) -> Sequence[Change]:
    """The catalog changes for :func:`registered`.

    During a rebuild, both copies get new files at once, because the log names rows by offset.
    """
    before = found_source(collection, request.source)
    if request.table_format:
        return _with_table(snapshot, collection, before, request)
    after = registered(before, request, settings)
    if after is before:
        return ()
    names = {collection.name}
    if not before.kind.is_stream:
        names |= {collection.log_topic, next_name(collection.log_topic)}

    def changed(source: Source) -> Source:
        if (source.name, source.partitions) != (before.name, before.partitions):
            return source
        return after if source is before else replace(source, partitions=after.partitions)

    copies = filter(None, map(snapshot.collections.get, sorted(names)))
    return [PutCollection(replace(one, sources=tuple(map(changed, one.sources)))) for one in copies]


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


def registered_files(
    source: Source, found: Iterable[SourcePartition], *, reread: bool = False
) -> Source:
    """Adds newly discovered files to a source as partitions, and returns the resulting source.

    New files get the next partition numbers, in the order in which they were found.

    A file's identity changes when the file is rewritten. If ``reread`` is set, a rewritten file is
    added again under a new partition number. An identity that was registered before is ignored,
    because it comes from a slow tailer that reports an old version of the file. If ``reread`` is
    not set, a rewritten file raises AlderError(IDENTITY_CHANGED).
    """
    known = {entry.name: entry for entry in source.partitions}
    generations = {(entry.name, entry.identity) for entry in source.partitions}
    number = max((entry.partition for entry in source.partitions), default=-1)
    added = []
    for entry in found:
        before = known.get(entry.name)
        if before is not None and before.identity != entry.identity and not reread:
            raise AlderError(
                Reason.IDENTITY_CHANGED,
                f"the file {entry.name} changed after it was registered; files of a source must "
                "not be rewritten: give the new content another name",
                source=source.name,
                partition=str(before.partition),
            )
        if (entry.name, entry.identity) not in generations:
            number += 1
            added.append(SourcePartition(number, entry.name, entry.identity, format=entry.format))
            known[entry.name] = added[-1]
            generations.add((entry.name, entry.identity))
    if not added:
        return source
    return replace(source, partitions=(*source.partitions, *added))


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
