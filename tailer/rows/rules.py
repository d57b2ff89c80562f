"""All versions of the rules that derive a document's key, slot, time and deletion flag.

Each collection stores its rules version (:attr:`alder.catalog.model.Collection.rules`). All code
that builds rows uses these rules, so every process routes a document to the same shard. Any change
to what the rules return needs a new version; otherwise existing documents would no longer be found
under their key.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial

import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.capabilities import Capabilities, capabilities_of
from alder.catalog.model import RULES_NEWEST
from alder.catalog.paths import json_pointer
from alder.errors import AlderError, Reason
from tailer.decode.engine import Engine, sql_text
from tailer.rows.epochs import Times, database_times, epoch_times
from tailer.rows.equal_values import canonical_nested, text_at, value_at
from tailer.rows.text_times import times_in_texts
from tailer.rows.text_versions import ordered_versions
from tailer.rows.zoned_times import times_in_any_format, times_in_zone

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

    ``can`` has the version's named capabilities. ``time_zone`` is the zone of event times that have
    none; empty for UTC.
    """

    text_at: Read
    value_at: Read
    same_keys: Callable[[pa.Array], pa.Array]
    text_times: Callable[[pa.Array, Engine], pa.Array]
    text_versions: Callable[[pa.Array, Engine], pa.Array]
    deleting: frozenset[str]
    can: Capabilities
    number_times: Callable[[pa.Array], Times] = epoch_times
    time_zone: str = ""


def rules_of(version: int, envelope: str = "", time_zone: str = "") -> Rules:
    """The rules with this version number, adapted to a collection's envelope format and time zone.

    Raises AlderError(UNSUPPORTED) for a version from a newer release.
    """
    if not 0 <= version <= RULES_NEWEST:
        raise AlderError(
            Reason.UNSUPPORTED,
            f"the collection was created by a newer version of Alder (rules version {version}; "
            f"this node supports up to {RULES_NEWEST}); upgrade this node",
        )
    can = capabilities_of(version)
    if can.canonical_keys:
        versions = ordered_versions if can.ordered_versions else _integers_or_times
        deleting = frozenset({"true", '"true"', "1", '"1"'})
        rules = Rules(text_at, value_at, canonical_nested, times_in_texts, versions, deleting, can)
    else:
        as_written = _text_as_written, _value_as_written, _unchanged
        rules = Rules(*as_written, _engine_times, _engine_times, frozenset({"true"}), can)
    if can.one_time_grammar:
        rules = replace(rules, text_times=partial(times_in_any_format, zone=time_zone))
    elif time_zone:
        rules = replace(rules, text_times=partial(times_in_zone, zone=time_zone))
    elif can.finds_time:
        rules = replace(rules, text_times=times_in_zone)
    if envelope and can.logical_types:
        rules = replace(rules, number_times=database_times)
    return replace(rules, time_zone=time_zone)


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
