"""All versions of the rules that derive a document's key, slot, time and deletion flag.

Each collection stores its rules version (:attr:`alder.catalog.model.Collection.rules`). All code
that builds rows uses these rules, so every process routes a document to the same shard. Any change
to what the rules return needs a new version; otherwise existing documents would no longer be found
under their key.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.paths import json_pointer
from alder.errors import AlderError, Reason
from tailer.decode.engine import Engine, sql_text
from tailer.rows.epochs import Times, database_times, epoch_times
from tailer.rows.equal_values import canonical_nested, text_at, value_at
from tailer.rows.text_times import times_in_texts
from tailer.rows.text_versions import ordered_versions
from tailer.rows.zoned_times import times_in_zone

Read = Callable[[Sequence[str], pa.Array, Engine], pa.Array]
"""Reads the value at a key path from JSON documents; null where it is absent."""


@dataclass(frozen=True, slots=True)
class Rules:
    """One version of the rules that derive a document's key, slot, time and deletion flag.

    ``text_at`` and ``value_at`` read the value at a path. ``text_at`` returns strings unquoted and
    other values as JSON text; ``value_at`` returns all values as JSON text. Documents with equal
    texts share a key or a slot. ``same_keys`` normalises keys.

    ``text_times`` and ``text_versions`` parse strings as event times and as versions (int64), and
    ``number_times`` parses numbers as event times. The set ``deleting`` has the lowercase JSON
    texts that mark a deletion.

    If the flag ``meanings`` is set, Debezium values are converted to the logical types of their
    schema. If ``strict_record_keys`` is set, a Kafka tombstone that does not contain a document's
    key goes to quarantine. If ``exact_changes`` is set, Debezium's decimals stay exact, its
    infinite times become times, and truncate events, MongoDB's events and snapshots without a
    version are read. If ``distinct_paths`` is set, the limit on a document's keys counts each path
    once, however often it repeats in a list. If ``row_layouts`` is set, typed rows are sent without
    their text, which changes their digests. If ``repairs_json`` is set, NaN and infinities become
    null and the last value of a repeated key wins; otherwise such documents go to quarantine. If
    ``typed_changes`` is set, change events keep the types that their log record declares. If
    ``finds_time`` is set, the time path ``auto`` stands for the usual names of time fields. If
    ``marks_snapshots`` is set, streamed changes win over the rows of an earlier snapshot.
    ``time_zone`` is the zone of event times that have none; empty for UTC.
    """

    text_at: Read
    value_at: Read
    same_keys: Callable[[pa.Array], pa.Array]
    text_times: Callable[[pa.Array, Engine], pa.Array]
    text_versions: Callable[[pa.Array, Engine], pa.Array]
    deleting: frozenset[str]
    number_times: Callable[[pa.Array], Times] = epoch_times
    meanings: bool = False
    strict_record_keys: bool = False
    exact_changes: bool = False
    distinct_paths: bool = False
    row_layouts: bool = False
    repairs_json: bool = False
    typed_changes: bool = False
    finds_time: bool = False
    marks_snapshots: bool = False
    time_zone: str = ""


def rules_of(version: int, envelope: str = "", time_zone: str = "") -> Rules:
    """The rules with this version number, adapted to a collection's envelope format and time zone.

    Raises AlderError(UNSUPPORTED) for a version from a newer release.
    """
    if not 0 <= version < len(_VERSIONS):
        raise AlderError(
            Reason.UNSUPPORTED,
            f"the collection was created by a newer version of Alder (rules version {version}; "
            f"this node supports up to {len(_VERSIONS) - 1}); upgrade this node",
        )
    rules = _VERSIONS[version]
    if time_zone:
        text_times = partial(times_in_zone, zone=time_zone)
        rules = replace(rules, text_times=text_times, time_zone=time_zone)
    return replace(rules, number_times=database_times) if envelope and rules.meanings else rules


def _text_as_written(keys: Sequence[str], documents: pa.Array, engine: Engine) -> pa.Array:
    return engine.map(f"v ->> {sql_text(json_pointer(keys))}", documents).cast(pa.string())


def _value_as_written(keys: Sequence[str], documents: pa.Array, engine: Engine) -> pa.Array:
    expression = f"nullif((v -> {sql_text(json_pointer(keys))})::VARCHAR, 'null')"
    return engine.map(expression, documents).cast(pa.string())


def _unchanged(keys: pa.Array) -> pa.Array:
    return keys


def _engine_times(texts: pa.Array, engine: Engine) -> pa.Array:
    return engine.map("epoch_us(try_cast(v AS TIMESTAMPTZ))", texts)


def _integers_or_times(texts: pa.Array, engine: Engine) -> pa.Array:
    is_integer = pc.and_(pc.ascii_is_decimal(texts), pc.less(pc.binary_length(texts), 19))
    integers = pc.if_else(is_integer, texts, None).cast(pa.int64())
    times = times_in_texts(pc.if_else(is_integer, None, texts), engine, with_epochs=False)
    return pc.coalesce(integers, times)


_RULES_0: Final = Rules(
    text_at=_text_as_written,
    value_at=_value_as_written,
    same_keys=_unchanged,
    text_times=_engine_times,
    text_versions=_engine_times,
    deleting=frozenset({"true"}),
)
_RULES_1: Final = Rules(
    text_at=text_at,
    value_at=value_at,
    same_keys=canonical_nested,
    text_times=times_in_texts,
    text_versions=_integers_or_times,
    deleting=frozenset({"true", '"true"', "1", '"1"'}),
    meanings=True,
)
_RULES_2: Final = replace(_RULES_1, strict_record_keys=True)
_RULES_3: Final = replace(_RULES_2, text_versions=ordered_versions, exact_changes=True)
_RULES_4: Final = replace(_RULES_3, distinct_paths=True)
_RULES_5: Final = replace(_RULES_4, row_layouts=True)
_RULES_6: Final = replace(_RULES_5, repairs_json=True, typed_changes=True)
_RULES_7: Final = replace(_RULES_6, text_times=times_in_zone, finds_time=True)
_RULES_8: Final = replace(_RULES_7, marks_snapshots=True)
_VERSIONS: Final = (
    _RULES_0, _RULES_1, _RULES_2, _RULES_3, _RULES_4, _RULES_5, _RULES_6, _RULES_7, _RULES_8,
)  # fmt: skip
