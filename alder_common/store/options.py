"""How RocksDB is set up: column families, shared memory, reads and writes."""

import resource
from dataclasses import dataclass
from typing import Final, Protocol, cast

from rocksdict import (
    BlockBasedOptions,
    Cache,
    DBCompressionType,
    Options,
    ReadOptions,
    WriteBufferManager,
    WriteOptions,
)


@dataclass(frozen=True, slots=True)
class FamilyOptions:
    """How a RocksDB column family is stored.

    - ``blobs``: store values in separate blob files, which suits values of kilobytes and more.
    - ``blobs_compressed``: compress blob files; for values that are not compressed already.
    - ``blobs_rewritten``: garbage-collect old blob files by copying their live values to new files.
      Without this option, a blob file is removed only when all its values are deleted. That is
      enough if keys are deleted in the same ranges in which they were written.
    - ``filtered``: build Bloom filters, for a family with many lookups of keys that do not exist.
    - ``table_bytes``: the size at which a compaction starts a new table file. A compaction may join
      the tables of unrelated key ranges up to this size, and a partial copy of the store
      (:mod:`alder_common.store.links`) then needs the blob files of all these ranges.
    """

    blobs: bool = False
    blob_size_bytes_min: int = 4096
    blobs_compressed: bool = False
    blobs_rewritten: bool = True
    compressed: bool = True
    filtered: bool = False
    write_buffer_bytes: int = 16 << 20
    table_bytes: int = 64 << 20


class StoreMemory:
    """The block cache and write buffer budget that all RocksDB stores of a process share.

    Sharing keeps memory use independent of the number of stores.
    """

    def __init__(self, block_cache_bytes: int, write_buffers_bytes: int) -> None:
        """Sets the size of the block cache and the budget for write buffers.

        If write buffers exceed their budget, they are flushed early. Writers are never stalled.
        """
        self._cache = Cache(block_cache_bytes)
        self._write_buffers = WriteBufferManager(write_buffers_bytes, False)

    def limit(self, options: Options, table: BlockBasedOptions) -> None:
        """Configures a store's options to use the shared block cache and write buffer budget."""
        table.set_block_cache(self._cache)
        options.set_write_buffer_manager(self._write_buffers)


_BLOCK_BYTES: Final = 16 << 10
_FILTER_BITS: Final = 10
"""Bits of a Bloom filter per key. Only one in a hundred missing keys still causes a read."""
_MEMTABLE_FILTER_SHARE: Final = 0.01
_INFO_LOG_BYTES_MAX: Final = 1 << 20
_WAL_BYTES_MAX: Final = 64 << 20
"""If the write-ahead log is larger, RocksDB flushes the data that still needs its oldest files."""
_MANIFEST_BYTES_MAX: Final = 32 << 20
"""If the manifest is larger, RocksDB starts a new one that lists only the live files.

That list must be smaller than this limit, or every flush would write it again. A table takes about
100 bytes of it and a blob file about 20, so the list of 140,000 files has at most 14 MB.
"""
_OPEN_FILES_DIVISOR: Final = 32
"""A store may use this fraction of the process's limit of open files.

A process has up to 64 stores open, but most of them have only a few files.
"""
_OPEN_FILES_MIN: Final = 64
_OPEN_FILES_MAX: Final = 16_384
"""Each open table keeps its index in memory, outside of the block cache."""


class _Unlogged(Protocol):
    """Types ``disable_wal`` as an attribute, because rocksdict's stub wrongly declares a method."""

    disable_wal: bool


def unlogged_options() -> WriteOptions:
    """Options for a write that bypasses the write-ahead log."""
    options = WriteOptions()
    cast(_Unlogged, options).disable_wal = True
    return options


def read_options(verify: bool = True) -> ReadOptions:
    """Options for a read. Unverified blocks are not cached, because other reads trust them."""
    options = ReadOptions()
    options.set_verify_checksums(verify)
    options.fill_cache(verify)  # type: ignore[call-arg]  # The stub lacks the argument.
    return options


def open_files_max() -> int:
    """How many files one store keeps open. It closes the least recently used ones."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if limit == resource.RLIM_INFINITY:
        return _OPEN_FILES_MAX
    return min(max(limit // _OPEN_FILES_DIVISOR, _OPEN_FILES_MIN), _OPEN_FILES_MAX)


def options_of(family: FamilyOptions, memory: StoreMemory | None) -> Options:
    """Builds the RocksDB options for a column family, or for the database as a whole."""
    options = Options(raw_mode=True)
    options.create_if_missing(True)
    options.create_missing_column_families(True)
    options.set_write_buffer_size(family.write_buffer_bytes)
    options.set_keep_log_file_num(2)
    options.set_max_log_file_size(_INFO_LOG_BYTES_MAX)
    # Most reads from disk are of whole columns, whose blocks are stored one after the other.
    options.set_advise_random_on_open(False)
    options.set_max_total_wal_size(_WAL_BYTES_MAX)
    options.set_max_manifest_file_size(_MANIFEST_BYTES_MAX)
    options.set_target_file_size_base(family.table_bytes)
    # With a limit, RocksDB opens most tables on first use. It still checks at once that each table
    # exists and has the right size.
    options.set_max_open_files(open_files_max())
    options.set_skip_stats_update_on_db_open(True)
    # The limit is split evenly among the shards of the cache of open files. With the default of 64
    # shards, even a small store would have to close files.
    options.set_table_cache_num_shard_bits(1)
    table = BlockBasedOptions()
    table.set_block_size(_BLOCK_BYTES)
    if family.filtered:
        table.set_bloom_filter(_FILTER_BITS, False)
        options.set_memtable_whole_key_filtering(True)
        options.set_memtable_prefix_bloom_ratio(_MEMTABLE_FILTER_SHARE)
    if memory is not None:
        memory.limit(options, table)
    options.set_block_based_table_factory(table)
    options.set_compression_type(
        DBCompressionType.lz4() if family.compressed else DBCompressionType.none()
    )
    if family.blobs:
        options.set_enable_blob_files(True)
        options.set_min_blob_size(family.blob_size_bytes_min)
        options.set_enable_blob_gc(family.blobs_rewritten)
        if family.blobs_compressed:
            options.set_blob_compression_type(DBCompressionType.lz4())
    return options
