"""Limits and sizes of a leaf."""

from dataclasses import dataclass, field

from alder.system.resources import usable_cores


@dataclass(frozen=True, slots=True)
class LeafSettings:
    """The settings of a leaf.

    A server replaces the defaults of cache sizes, memory limits and ``query_threads`` by values
    that follow from its memory budget (``alder_server/nodes/budget.py``).
    """

    seal_rows: int = 65_536
    """The live tail is sealed into a segment when it has this many rows."""
    seal_bytes: int = 64 << 20
    """The live tail is sealed when it has this many bytes, whatever its row count."""
    seal_age_s: float = 60.0
    """The live tail is sealed at this age, if it has ``seal_rows_min`` rows or an expired one."""
    seal_rows_min: int = 1024
    """A live tail with fewer rows is never sealed because of its age."""
    merge_factor: int = 8
    """How many segments of similar size are merged into one; 0 disables merging."""
    segment_rows_max: int = 1 << 20
    """The maximum number of rows in a merged segment."""
    segment_bytes_max: int = 256 << 20
    """The maximum size on disk of a merged segment."""
    young_segments: int = 16
    """Full segments are merged once more, by time, except for this many of the newest.

    That costs about half as much as sealing them did, and gains little while a shard has few.
    """
    old_segment_factor: int = 4
    """Those merges allow this many times ``segment_rows_max`` and ``segment_bytes_max``."""
    merge_rest_s: float = 10.0
    """After this time without new rows, segments of different sizes are merged too."""
    archive_tombstones: int = 65_536
    """From this many tombstones on, they become bitmaps of dead rows and leave the memory."""
    archive_wait_s: float = 2.0
    """Tombstones are archived only at this age, so that running queries need not read them."""
    tail_bytes_max: int = 256 << 20
    """Pushes wait for sealing when the live tails of all shards together reach this size."""
    tail_copies: int = 1
    """How often rows count towards ``tail_bytes_max``, unless processes share them in a file."""
    room_wait_s: float = 20.0
    """How long a push waits for sealing to free memory before it is rejected."""
    seal_workers: int = 1
    """The number of worker processes that seal segments, also of the same shard.

    The first one starts with the leaf.
    """
    merge_workers: int = 1
    """The number of processes that share the columns of a large merge, unless a seal is running."""
    cache_bytes: int = 256 << 20
    """The size of the cache of decoded pages, dictionaries and index blocks."""
    codes_bytes: int = 256 << 20
    """The size of the cache of dictionary codes and numeric columns that query kernels read."""
    dictionary_bytes: int = 256 << 20
    """The memory limit of the dictionaries that map the kernels' codes to values."""
    partials_bytes: int = 128 << 20
    """The size of the cache of sealed segments' partial aggregates, for repeated queries."""
    stored_partials_bytes: int = 4 << 30
    """The disk limit for partials of accelerated views.

    Partials that do not fit are computed at query time.
    """
    accelerate_every_s: float = 10.0
    """The interval between checks for outdated partials of accelerated views."""
    block_cache_bytes: int = 32 << 20
    """The size of RocksDB's block cache, which all shards of a process share."""
    write_buffers_bytes: int = 128 << 20
    """The limit on RocksDB's write buffers of all shards of a process.

    The buffers are flushed when they exceed it.
    """
    query_threads: int = 4
    """How many fragments run at the same time. Further fragments wait in a queue."""
    scan_threads: int = field(default_factory=usable_cores)
    """How many threads decode the pages that fragments scan."""
    query_memory_bytes: int = 2 << 30
    """The DuckDB memory limit for one fragment."""
    scan_bytes_max: int = 4 << 30
    """The memory limit for one fragment's result. Rows that it only scans don't count."""
    result_bytes_max: int = 256 << 30
    """The limit for a fragment's result that waits in a file to be sent; 0 allows no file."""
    spill_bytes_max: int = 8 << 30
    """The disk space that one fragment may use for data that does not fit into its memory."""
    input_bytes_max: int = 32 << 20
    """The limit on the size of the input tables that are sent with one fragment."""
    apply_threads: int = 2
    """How many pushes are applied at the same time."""
    sync_interval_s: float = 1.0
    """The interval between syncs of a shard's WAL.

    A crash loses at most this interval, or the unsealed rows of a bulk load. The tailer then sends
    the lost rows again.
    """
    disk_free_bytes_min: int = 256 << 20
    """Pushes are rejected when the disk has less free space than this. Queries continue."""
    disk_bytes: int = 0
    """With object storage, the limit for a leaf's replicas and cache; 0 for half of the space."""
    fetch_timeout_s: float = 10.0
    """How long a read from object storage may take, with its retries."""
    open_stores: int = 64
    """While more replicas than this have their files open, those of idle replicas are closed."""
    store_idle_s: float = 30.0
    """A replica is idle after this time without disk access. It doubles with each reopening."""
    retry_s: float = 5.0
    """The interval between attempts to open a shard, or to resume after a failed write."""
    repair_retry_s: float = 300.0
    """The minimum time before a shard that was checked for damage is checked again."""
    scrub_every_s: float = 86_400.0
    """The average interval at which each replica is scrubbed; 0 scrubs only new copies."""
    copy_timeout_s: float = 20.0
    """How long the source leaf of a replica copy may fail or not respond before the copy fails."""
    checkpoint_interval_s: float = 300.0
    """The interval between checkpoints of a changing shard, if a checkpoint store is set."""
    ready_lag_s: float = 30.0
    """The leaf is not ready while one of its replicas lags another replica by more than this."""
    follow_wait_s: float = 2.0
    """How long a request waits for a collection that has not yet reached this leaf's catalog."""
    catch_up_wait_s: float = 5.0
    """How long a fragment waits for a shard to catch up with the requested cut."""
    check_time_s_max: float = 60.0
    """The time limit of an index check. A check that reaches it reports what it skipped."""
