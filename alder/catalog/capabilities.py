"""What each version of the rules can do. Other code asks for a capability, never for a version.

Rows and their digests must come out the same whenever a record is read again. So a collection keeps
the version of the rules that it was created with, a file keeps the version that it was registered
with, and a released version never changes.
"""

from functools import cache
from typing import Final

FILE_RULES_NEWEST: Final = 6
USUAL_TIMES_RULES: Final = 7


class Capabilities:
    """The capabilities of one version of a collection's rules."""

    def __init__(self, rules: int) -> None:
        self.canonical_keys: Final = rules >= 1
        """Equal keys match however they are written, and times, versions and deletion flags are
        read in all usual formats."""
        self.logical_types: Final = rules >= 1
        """Debezium's values are converted by their schema, and omitted values are filled in."""
        self.strict_record_keys: Final = rules >= 2
        """A Kafka tombstone that does not contain a document's key goes to quarantine."""
        self.exact_changes: Final = rules >= 3
        """Debezium's decimals stay exact and its infinite times become times. Truncate events,
        MongoDB's events and snapshots without a version are read."""
        self.ordered_versions: Final = rules >= 3
        """Versions keep nanoseconds, and may be SQL Server's log sequence numbers."""
        self.distinct_paths: Final = rules >= 4
        """The limit on a document's keys counts a path once, however often it repeats in a list."""
        self.row_layouts: Final = rules >= 5
        """Typed rows are sent without their text, which changes their digests."""
        self.repairs_json: Final = rules >= 6
        """NaN and infinities become null, and the last value of a repeated key wins. Otherwise
        such documents go to quarantine."""
        self.typed_changes: Final = rules >= 6
        """Change events keep the types that their log record declares."""
        self.patch_modes: Final = rules >= 6
        """The member ``$patch`` chooses how a patch is applied. Otherwise it is a plain field."""
        self.finds_time: Final = rules >= USUAL_TIMES_RULES
        """The time path ``auto`` stands for the usual time fields, and a time zone can be set."""
        self.marks_snapshots: Final = rules >= 8
        """Streamed changes win over the rows of an earlier snapshot."""
        self.maps_are_objects: Final = rules >= 8
        """A map's members get columns, like those of an object. Otherwise it is one JSON value."""
        self.schema_types: Final = rules >= 8
        """Values get the types that their Kafka Connect or Avro schema names, and MongoDB's
        decimals are numbers. Otherwise only Connect's decimals get their type."""
        self.typed_patches: Final = rules >= 8
        """Merge patches keep declared types. Otherwise patched documents have only JSON's."""
        self.hashes_normal_form: Final = rules >= 8
        """Equal keys and shard keys share a slot, whatever their types, and a shard key may be a
        part of the key."""
        self.template_hashes: Final = rules >= 8
        """Pushes may have the hashes of their documents' templates. This changes no row."""
        self.typed_record_keys: Final = rules >= 8
        """A record's key is converted by its Kafka Connect schema, like its value."""
        self.keeps_large_values: Final = rules >= 8
        """Values that Debezium omits survive a key change, and a row whose values are unknown goes
        to quarantine. Otherwise it lacks them, or has the placeholders."""
        self.plain_exports: Final = rules >= 8
        """The documents of MongoDB's exports lose their type wrappers."""
        self.one_time_grammar: Final = rules >= 8
        """An event time may have any format of the times in logs, or be in two fields."""
        self.slot_hash: Final = 8 if self.hashes_normal_form else min(rules, 3)
        """Collections with the same number here give equal strings the same slot."""


class FileCapabilities:
    """The capabilities of one version of the rules for reading files."""

    def __init__(self, rules: int) -> None:
        self.detects_formats: Final = rules >= 1
        """The content decides the format. Otherwise all JSON is read line by line, and only plain
        machine-written CSV is read."""
        self.far_parquet_times: Final = rules >= 1
        """Reading Parquet continues after a time that is out of range."""
        self.all_orc_and_avro_values: Final = rules >= 2
        """The same holds for ORC and Avro, and NaN in an Avro union does not become null."""
        self.json_columns: Final = rules >= 3
        """The JSON columns of Parquet and Arrow files are JSON values, not strings."""
        self.detects_logs: Final = rules >= 4
        """Logs and plain text are detected."""
        self.mixed_logs: Final = rules >= 5
        """A log's lines may have several formats, more formats are known, and rows name their
        file."""
        self.partition_columns: Final = rules >= 6
        """Rows get the values of the ``key=value`` folders that their file is in."""
        self.lake_files: Final = rules >= 6
        """Hadoop's compressions, the legacy calendar of Spark and Hive, and MongoDB's Extended
        JSON are read."""
        self.two_stage_logs: Final = rules >= 6
        """The streams inside container logs are parsed like plain files. More formats of lines and
        times are known, and a stack trace is one row even without a line of the log before it."""


@cache
def capabilities_of(rules: int) -> Capabilities:
    """The capabilities of a collection with this version of the rules."""
    return Capabilities(rules)
