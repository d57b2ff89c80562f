"""Gives the quarantined records of earlier releases a code, which they had only as wording."""

from typing import Final

from alder.v1.common_pb2 import QUARANTINE_CODE_NOT_APPLIED
from leaf.format import keyspace
from upgrade.stored_replica import Entries, StoredReplica

_NOT_APPLIED: Final = (
    "the document that the patch makes can't be written",
    "with the patch its document has",
    "the update can't be applied",
)
"""How the reasons of leaves began in all earlier releases. Other records already read as code 0."""


def assign_codes(replica: StoredReplica) -> None:
    """Stores the code of each patch or update that a leaf could not apply."""
    stream = keyspace.StreamRecord("", 0, "")

    def convert(entries: Entries) -> Entries:
        converted = {}
        for key, stored in entries.items():
            record = keyspace.decode_quarantined(stream, key, stored)
            if record.reason.startswith(_NOT_APPLIED):
                converted[key] = keyspace.encode_quarantined(
                    record.reason, record.value, record.size_bytes, QUARANTINE_CODE_NOT_APPLIED
                )
        # The new values are in the write-ahead log and in a table file for a while.
        replica.check_free_space(2 * sum(map(len, converted.values())))
        return converted

    replica.rewrite("quarantined records", keyspace.QUARANTINE, b"", convert)
