"""Digests: an order-independent fingerprint of everything that a shard has ingested.

The digest is the sum, modulo 2**128, of a 128-bit hash of each row and each deletion. A sum does
not depend on how rows were split into batches and segments, so two replicas at the same positions
can be compared by their digests alone. A digest detects damage and bugs, but not forgery: the hash
is XXH3, which is fast and portable but not cryptographic.

In memory, row hashes are a uint64 array with two columns, for the high and the low 64 bits. This
form can be summed by group without a Python loop over rows.
"""

import hashlib
from collections.abc import Callable, Sequence
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import xxhash
from numpy.typing import NDArray

from alder.catalog.positions import PartitionKey
from alder_common.records.row_layout import LAYOUTS
from alder_common.records.sparse_columns import packed_names
from leaf.rows.pushed_rows import SYSTEM_COLUMNS
from leaf.rows.value_hashes import SPREAD, Hashes, mixed, value_hashes

MODULUS: Final = 1 << 128
_NO_DOCUMENT: Final = b"\xff"
"""Hashed instead of the document for a deletion. No document equals it, as it is not UTF-8."""
_BLOCK_ROWS: Final = 1024
_HALF: Final = np.uint64(0xFFFF_FFFF)


def digest_rows(seeds: Hashes, rows: pa.Table) -> int:
    """The sum of the hashes of rows and deletions. A row with a layout is hashed by its values."""
    documents, total = rows.column("_doc"), 0
    if rows.schema.get_field_index(LAYOUTS) >= 0:
        is_typed = rows.column(LAYOUTS).is_valid().to_numpy()
        fields = set(rows.column_names).difference(SYSTEM_COLUMNS, packed_names(rows))
        values = value_hashes(rows.select([LAYOUTS, *fields]))
        hashes = pair_hashes(seeds[is_typed], values[is_typed])
        (total,) = group_sums(hashes, np.zeros(len(hashes), np.int64), 1)
        seeds, documents = seeds[~is_typed], documents.filter(~is_typed)
    texts = _hashed(documents)
    # Work in blocks, so that other threads can run in between.
    for begin in range(0, len(seeds), _BLOCK_ROWS):
        block = texts.slice(begin, _BLOCK_ROWS).to_numpy()
        some = seeds[begin : begin + _BLOCK_ROWS].tolist()
        total += sum(map(xxhash.xxh3_128_intdigest, block, some, strict=True))
    return total % MODULUS


def origins(streams: Sequence[PartitionKey]) -> Hashes:
    """Computes a 64-bit hash of each (source, partition) pair. All replicas get the same hashes."""
    names = (f"{source}\x00{partition}\x00".encode() for source, partition in streams)
    data = b"".join(hashlib.blake2b(name, digest_size=8).digest() for name in names)
    return np.frombuffer(data, dtype="<u8").astype(np.uint64)


def seeds_of(places: NDArray[np.int64], origin: Hashes | np.uint64) -> Hashes:
    """Computes the seed for hashing each row, from the row's position in its source partition.

    ``origin`` is the hash of that partition (see :func:`origins`).
    """
    seeds: Hashes = places.astype(np.uint64) * SPREAD ^ origin
    return seeds


def row_hashes(
    seeds: Hashes, values: pa.ChunkedArray, between: Callable[[], None] = lambda: None
) -> Hashes:
    """Computes the 128-bit hash of each row, as a uint64 array of shape (rows, 2).

    ``values`` are documents or other binary values. The callback ``between`` is called before each
    batch of rows is hashed.
    """
    values = _hashed(values)
    parts = [b""]
    for begin in range(0, len(seeds), _BLOCK_ROWS):
        between()
        block = values.slice(begin, _BLOCK_ROWS).to_pylist()
        some = seeds[begin : begin + _BLOCK_ROWS].tolist()
        parts.append(b"".join(map(xxhash.xxh3_128_digest, block, some, strict=True)))
    return np.frombuffer(b"".join(parts), dtype=">u8").astype(np.uint64).reshape(-1, 2)


def pair_hashes(seeds: Hashes, others: Hashes) -> Hashes:
    """Computes a 128-bit hash of each pair of rows, as a uint64 array of shape (pairs, 2).

    ``seeds[i]`` and ``others[i]`` are the hash seeds of the two rows of pair ``i``.
    """
    once = mixed(seeds + SPREAD) ^ others
    return np.stack([mixed(once), mixed(once + SPREAD)], axis=1)


def group_sums(hashes: Hashes, groups: NDArray[np.int64], count: int) -> list[int]:
    """Sums 128-bit hashes by group, modulo 2**128, and returns the sums of all ``count`` groups.

    ``groups[i]`` is the group number of hash ``i``.
    """
    sums = [0] * count
    if not len(groups):
        return sums
    if (np.diff(groups) < 0).any():
        order = np.argsort(groups, kind="stable")
        hashes, groups = hashes[order], groups[order]
    begins = np.flatnonzero(np.diff(groups, prepend=-1))
    low = np.add.reduceat(hashes[:, 1] & _HALF, begins).tolist()
    middle = np.add.reduceat(hashes[:, 1] >> np.uint64(32), begins).tolist()
    high = np.add.reduceat(hashes[:, 0], begins).tolist()
    for place, group in enumerate(groups[begins].tolist()):
        whole = (high[place] << 64) + (middle[place] << 32) + low[place]
        sums[group] = whole % MODULUS
    return sums


def combined(*digests: int) -> int:
    """Combines the digests of disjoint sets of rows into the digest of their union."""
    return sum(digests) % MODULUS


def to_hex(digest: int) -> str:
    """Formats a digest as 32 hexadecimal digits."""
    return f"{digest:032x}"


def _hashed(values: pa.ChunkedArray) -> pa.ChunkedArray:
    """The bytes to hash for each row: its value, or a marker if the value is null."""
    values = values.cast(pa.binary())
    return pc.fill_null(values, _NO_DOCUMENT) if values.null_count else values
