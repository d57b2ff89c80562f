"""What earlier rules have lost or misread, and the signs of that in a replica.

A collection is rebuilt only for a fault that its settings allow, and that its rows show wherever
rows can show it. So an upgrade reads the sources of few collections again.

A record in quarantine is not lost, so it is no fault, even if today's rules would accept it. Its
producer may have sent a corrected one since, so only the user can decide to redrive it.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.field_types import column_name, split_column_name
from alder.catalog.kafka_url import KAFKA_SCHEME
from alder.catalog.model import DEBEZIUM_DELETED
from alder.catalog.paths import RECORD_FIELDS
from alder.catalog.source_kinds import kind_of
from alder.catalog.time_paths import AUTO, is_usual
from alder_common.records.change_events import precedes_commit
from leaf.snapshot.selection import SelectedRows, parts_of, stored_column
from upgrade.stored_replica import StoredReplica

_SAMPLED_ROWS: Final = 1_000
"""How many rows of each segment are examined."""


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault of earlier rules, as `alder status` describes it."""

    description: str
    affects: Callable[[StoredReplica], bool]


def _reads_kafka(replica: StoredReplica) -> bool:
    return any(source.url.startswith(KAFKA_SCHEME) for source in replica.collection.sources)


def _has_changes(replica: StoredReplica) -> bool:
    settings = replica.collection.settings
    return bool(settings.envelope) or settings.deleted_path == DEBEZIUM_DELETED


def _has_unequal_keys(replica: StoredReplica) -> bool:
    path, fields = replica.collection.key_path, replica.view.schema.fields
    is_object = any(name.startswith(f"{path}.") for name in fields)
    return bool(path) and (is_object or not fields.get(path, frozenset()) <= {"string", "int"})


def _has_other_flags(replica: StoredReplica) -> bool:
    tags = replica.view.schema.fields.get(replica.collection.settings.deleted_path, frozenset())
    return bool(tags - {"bool"})


def _may_have_tombstones(replica: StoredReplica) -> bool:
    collection = replica.collection
    return collection.keyed and collection.key_path not in RECORD_FIELDS and _reads_kafka(replica)


def _has_snapshots(replica: StoredReplica) -> bool:
    settings = replica.collection.settings
    return bool(settings.envelope) and precedes_commit(settings.version_path)


def _revised_times(replica: StoredReplica) -> Iterator[pa.Table]:
    """Yields rows that have the time of their arrival, decoded again, if that changes it."""
    if not replica.collection.time_path:
        return
    decoder = replica.documents(replica.collection, replica.view.schema.fields)
    parts = parts_of(replica.view)
    for done, part in enumerate(parts):
        replica.report("event times of segments", done, len(parts))
        log_times = stored_column(SelectedRows(part, None), "_log_time").cast(pa.int64()).to_numpy()
        rows = np.flatnonzero(part.times() == log_times)
        if len(rows):
            rows = rows[:: -(-len(rows) // _SAMPLED_ROWS)]
            texts = stored_column(SelectedRows(part, rows), "_doc").cast(pa.string())
            decoded, _ = decoder.columns(texts.combine_chunks(), log_times[rows])
            times = decoded.column("_time").cast(pa.int64())
            yield decoded.filter(pc.not_equal(times, log_times[rows]).fill_null(True))


def _has_unread_times(replica: StoredReplica) -> bool:
    return any(rows["_time"].null_count < len(rows) for rows in _revised_times(replica))


def _has_invented_times(replica: StoredReplica) -> bool:
    """A row that lacks the field was not misread, so it keeps the time of its arrival."""
    time_path = replica.collection.time_path
    for rows in _revised_times(replica):
        for name in rows.column_names:
            _, path = split_column_name(name)
            is_time_field = is_usual(path) if time_path == AUTO else path == time_path
            if is_time_field and rows[name].null_count < len(rows):
                return True
    return False


def _has_wide_decimals(replica: StoredReplica) -> bool:
    """Only a file's decimals of more than 38 digits gave a JSON column a fraction of its own.

    Appends stored them as floats, which show no sign of it.
    """
    fields = replica.view.schema.fields
    names = [column_name("json", path) for path, tags in fields.items() if tags == {"json"}]
    has_files = any(kind_of(source.url).name == "files" for source in replica.collection.sources)
    for part in parts_of(replica.view) if has_files else ():
        first_rows = SelectedRows(part, np.arange(min(part.rows, _SAMPLED_ROWS)))
        for name in names:
            texts = stored_column(first_rows, name).cast(pa.string())
            if pc.any(pc.match_substring_regex(texts, r"^-?\d+\.\d+$")).as_py():
                return True
    return False


UNEQUAL_KEYS: Final = Fault(
    "equal objects or numbers that were written differently are different keys", _has_unequal_keys
)
IGNORED_DELETIONS: Final = Fault('the deletion flags 1 and "true" were ignored', _has_other_flags)
IGNORED_TOMBSTONES: Final = Fault(
    "tombstones with a binary or wrapped key deleted nothing", _may_have_tombstones
)
INEXACT_CHANGES: Final = Fault(
    "change events lost the digits of decimals, large unchanged values, and truncations",
    _has_changes,
)
UNREAD_TIMES: Final = Fault(
    "event times in some formats were not read, so rows have the time of their arrival",
    _has_unread_times,
)
INVENTED_TIMES: Final = Fault(
    "rows whose event time is unreadable or a leap second have the time of their arrival",
    _has_invented_times,
)
ROUNDED_DECIMALS: Final = Fault(
    "decimals of more than 38 digits are read as floats", _has_wide_decimals
)
HIDDEN_CHANGES: Final = Fault(
    "a snapshot hid the changes of transactions that were open during it", _has_snapshots
)
LOST_KEY_CHANGES: Final = Fault(
    "a change of a key lost large values, and tombstones missed keys that are dates or decimals",
    lambda replica: _has_changes(replica) and _reads_kafka(replica),
)
