"""The log record with which DELETE and UPDATE remove rows by their location.

Its value is :data:`MARKER` followed by JSON: a source, a partition and ascending offsets. It
deletes all rows from those records. The marker is not UTF-8, so no document begins with it.

The record of TRUNCATE in a collection with versions has the same marker, so that it needs the same
privilege. A number follows, which is the new generation (:mod:`leaf.rows.generations`).
"""

import re
from dataclasses import dataclass
from typing import Final

import numpy as np
import orjson
from numpy.typing import NDArray

from alder.catalog.positions import PartitionKey

MARKER: Final = b"\xffalder row deletion 1\n"
DELETION: Final = "_deletion"
"""A pushed column (binary) that is not stored. It has the records that every shard gets."""
OFFSETS_MAX: Final = 50_000
UNCOMMITTED: Final[PartitionKey] = ("uncommitted", 0)
"""Where a transaction sees its own rows. The offsets count its records for the collection from 0.

A commit may delete such rows. The log then stores the locations that their records have got.
"""
_TRUNCATION: Final = re.compile(re.escape(MARKER) + rb"truncate ([1-9][0-9]{0,17})")


def encode_truncation(generation: int) -> bytes:
    """The value of the log record of TRUNCATE."""
    return MARKER + b"truncate %d" % generation


def decode_truncation(value: bytes) -> int:
    """The generation that a record of TRUNCATE begins; 0 for any other record."""
    found = _TRUNCATION.fullmatch(value)
    return int(found[1]) if found else 0


@dataclass(frozen=True, slots=True, eq=False)
class RowDeletion:
    """The records of one source partition whose rows are deleted."""

    key: PartitionKey
    offsets: NDArray[np.int64]

    def encode(self) -> bytes:
        """The value of the log record."""
        return MARKER + orjson.dumps([*self.key, self.offsets], option=orjson.OPT_SERIALIZE_NUMPY)

    @classmethod
    def decode(cls, value: bytes) -> RowDeletion | None:
        """Parses the value of a log record; None unless it is a valid deletion."""
        try:
            source, partition, listed = orjson.loads(value[len(MARKER) :])
            if not 0 < len(listed) <= OFFSETS_MAX or set(map(type, listed)) != {int}:
                return None
            offsets = np.asarray(listed, np.int64)
        except ValueError, TypeError, OverflowError:
            return None
        is_ascending = offsets[0] >= 0 and (offsets[1:] > offsets[:-1]).all()
        is_valid = value.startswith(MARKER) and type(source) is str and type(partition) is int
        return cls((source, partition), offsets) if is_valid and is_ascending else None
