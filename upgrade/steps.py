"""The table of steps that lead from the rules of the first release to today's.

To change how records are decoded or keyed, change the code, raise ``RULES_NEWEST``, and add a step.
Stored rows are not decoded again, because their records may be gone. So a step must rewrite
whatever new rows are compared with, such as keys and versions, and name the faults that it ends.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from alder.catalog.model import RULES_NEWEST
from alder.common_errors import unsupported
from alder.v1 import catalog_pb2
from upgrade import faults, file_ranks, key_types, keys, quarantine, sources, versions
from upgrade.faults import Fault
from upgrade.stored_replica import StoredReplica


@dataclass(frozen=True, slots=True)
class Step:
    """What has to happen to a collection whose rules are older than version ``rules``."""

    rules: int
    migrate_entry: Callable[[catalog_pb2.Collection], None] = lambda _: None
    """Changes its entry in the catalog, in place. The entries of all steps are one commit."""
    migrate_replica: Callable[[StoredReplica], None] | None = None
    """Changes one of its replicas. After a crash it runs again, and must then finish its work."""
    entry_faults: Callable[[catalog_pb2.Collection], list[str]] = lambda _: []
    """Describes what the earlier rules have lost or misread, as far as the entry shows that."""
    faults: tuple[Fault, ...] = ()
    """The same for what only a replica shows."""
    changes_rows: bool = True
    """True if the same record may give another row, so that stored rows need a baseline.

    Otherwise they get one only if the step changes the entry.
    """


def _migrate_keys_and_files(message: catalog_pb2.Collection) -> None:
    key_types.keep_untyped_keys(message)
    sources.keep_earlier_versions(message)
    sources.limit_log_times(message)
    sources.keep_time_keys(message)


def _migrate_keys_and_ranks(replica: StoredReplica) -> None:
    file_ranks.keep_current_rows(replica)
    key_types.migrate_keys(replica)


STEPS: Final = (
    Step(
        1,  # Equal keys have one text. Debezium's values are converted, and omitted ones filled in.
        migrate_entry=keys.keep_verbatim_keys,
        migrate_replica=keys.store_key_documents,
        faults=(faults.UNEQUAL_KEYS, faults.IGNORED_DELETIONS),
    ),
    Step(2, faults=(faults.IGNORED_TOMBSTONES,)),  # Tombstones may have binary or wrapped keys.
    Step(
        3,  # Versions keep nanoseconds. Debezium's decimals are exact, and truncates are applied.
        migrate_replica=versions.scale_time_versions,
        faults=(faults.INEXACT_CHANGES,),
    ),
    Step(4),  # The limit on keys counts each path once.
    Step(5),  # Typed rows have no text.
    Step(6),  # NaN is null, and a repeated key's last value wins.
    Step(7),  # The time path `auto`, and time zones.
    Step(
        8,  # Keys are hashed in a normal form. Values have their schemas' types. More time formats.
        migrate_entry=keys.keep_text_hash,
        faults=(faults.UNREAD_TIMES, faults.HIDDEN_CHANGES, faults.LOST_KEY_CHANGES),
    ),
    Step(
        9,  # A file has a format instead of a version of the rules. Quarantine reasons have codes.
        migrate_entry=sources.migrate_sources,
        migrate_replica=quarantine.assign_codes,
        entry_faults=sources.source_faults,
        changes_rows=False,
    ),
    Step(
        10,  # Keys have their declared types. Unreadable event times are null. Numbers stay exact.
        # Files rank below the log and topics.
        migrate_entry=_migrate_keys_and_files,
        migrate_replica=_migrate_keys_and_ranks,
        entry_faults=lambda old: (
            key_types.untyped_key_faults(old) + sources.future_date_faults(old)
        ),
        faults=(
            faults.INVENTED_TIMES,
            faults.ROUNDED_DECIMALS,
            key_types.SPLIT_PATCHES,
            key_types.IGNORED_DEFAULT_FLAG,
            file_ranks.OUTRANKED_ROWS,
        ),
    ),
)


def steps_after(rules: int, what: str) -> list[Step]:
    """The steps that data with these rules lacks. Raises UNSUPPORTED for a later release's data."""
    if rules > RULES_NEWEST:
        raise unsupported(
            f"{what} was stored by a later version of Alder, with rules {rules}, and this version "
            f"has rules {RULES_NEWEST}; run the version that wrote it"
        )
    return [step for step in STEPS if step.rules > rules]
