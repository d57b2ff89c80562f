"""Creates the row builder for a collection, with or without a transformation."""

from collections.abc import Callable, Iterable

from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.paths import RECORD_FIELDS
from alder.catalog.positions import FILES, HISTORY
from alder_common.catalog.sharding import Sharding
from alder_common.sql.transformation import Transformation, Verdicts
from tailer.decode import JsonDecoder
from tailer.decode.engine import Engine
from tailer.decode.key_forms import unconverted_column
from tailer.rows.erased_file_documents import WithoutErasedDocuments
from tailer.rows.erased_records import WithoutErased, erased_records
from tailer.rows.failing_records import QuarantiningBuilder
from tailer.rows.file_rows import FileRows
from tailer.rows.lake_records import LakeRecords
from tailer.rows.row_builder import Builder, RowBuilder, RowSpec
from tailer.rows.row_deletions import DeletingBuilder
from tailer.rows.table_copies import OfOneCopy
from tailer.rows.transformed import TransformingBuilder
from tailer.settings import TailerSettings


def builder_of(
    collection: Collection,
    source: str,
    partition: int,
    settings: TailerSettings,
    paths: Iterable[str],
    verdicts: Verdicts | None = None,
    current: Callable[[], Collection] | None = None,
    engine: Engine | None = None,
) -> Builder:
    """Creates the row builder for one partition of a source.

    ``paths`` are the paths that already have columns in the collection. ``current`` returns the
    collection as the catalog has it later. ``engine`` is a connection to reuse. Raises AlderError
    for a transformation that this version can't run.
    """
    kept = collection.settings
    spec = RowSpec(
        source,
        partition,
        collection.key_path,
        collection.time_path,
        collection.shard_by_path,
        kept.version_path,
        kept.deleted_path,
        kept.merge,
        kept.envelope,
        collection.key_form,
        any(one.name == source and one.is_sole(partition) for one in collection.sources),
        collection.name,
        kept.time_zone,
        collection.copy_begin,
        unconverted_column(collection, source),
        Sharding.of(collection).types,
    )
    transformation = None
    if kept.transform_sql:
        transformation = Transformation(
            kept.transform_sql,
            kept.ordinal_bits,
            verdicts,
            settings.worker_threads,
            settings.transform_replay_factor,
        )

    reusable = iter([engine])  # A builder that replaces a failed one needs a new connection.

    def make_builder(known_paths: Iterable[str]) -> Builder:
        known = sorted(set(known_paths).difference(RECORD_FIELDS))
        decoder = JsonDecoder(settings.decode, known, engine=next(reusable, None))
        rows = RowBuilder(spec, settings, decoder)
        if transformation is None:
            return rows
        numbered = kept.ordinal_bits > 0
        checker = JsonDecoder(settings.decode, engine=decoder.engine)
        return TransformingBuilder(
            source, partition, transformation, settings, checker, rows, numbered
        )

    name = f"{collection.name}/{source}/{partition}"
    builder: Builder = QuarantiningBuilder(make_builder, paths, name, settings)
    if kept.envelope and source == LOG_SOURCE:
        builder = OfOneCopy(builder, collection.copy_begin)
    if source.startswith((FILES, HISTORY)):
        current = current or (lambda: collection)
        builder = WithoutErasedDocuments(builder, current, (source, partition))
        if collection.keyed:
            builder = FileRows(builder, current)
    return _of_source(collection, source, partition, builder)


def _of_source(collection: Collection, source: str, partition: int, builder: Builder) -> Builder:
    """Only the log can delete rows, because no privileges apply to files and topics."""
    if source == LOG_SOURCE:
        kept = collection.settings
        return LakeRecords(DeletingBuilder(builder, bool(kept.version_path), kept.ordinal_bits > 0))
    erased, key = erased_records(collection.erasures), (source, partition)
    return WithoutErased(builder, erased, key) if key in erased.offsets else builder
