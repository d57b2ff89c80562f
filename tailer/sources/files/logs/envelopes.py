"""The first stage of reading a container log: takes the lines of programs out of their envelopes.

An *envelope* is what a runtime or a tool adds to each line, such as a time and a container's name.
:func:`wrapped_documents` adds those fields back to the documents of the lines.
"""

import re
from dataclasses import dataclass
from functools import cache
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder_common.arrays.json_tokens import escaped
from tailer.decode.headers import sizes_of, split_header
from tailer.decode.model import Mask, RowIndices
from tailer.decode.time_grammar import Calendar
from tailer.sources.files.logs import containers, json_values
from tailer.sources.files.logs.containers import Fields
from tailer.sources.files.logs.lines import as_text, joined, matches
from tailer.sources.files.logs.model import Kind, LogFormat

_TIME: Final = r"(?P<timestamp>\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d%s(?:Z|[+-]\d\d:\d\d))(?: |$)"
NINE_DIGITS: Final = _TIME % r"\.\d{9}"
"""Docker and Kubernetes write all nine digits if they are asked for timestamps."""
_ANY_DIGITS: Final = _TIME % r"(?:\.\d{1,9})?"
_TRIMMED: Final = _TIME % r"\.(?:\d{9}|\d{6,7}[1-9])"
"""Other runtimes drop trailing zeros. After a name, a shorter time is usually the program's own."""
_POD: Final = r"^\[pod/(?P<pod>[\w.-]+)/(?P<container>[\w.-]+)\](?: |$)"
_SERVICE: Final = r"^(?P<container>%s[\w.@-]*) +\|(?: |$)"
_NAME_START: Final = r"(?:(?:\d+|\d{1,3}[-_])[a-z]|[A-Za-z])"
"""A name that begins with a digit must not look like a number or a date."""
_TIMED_JSON: Final = rf'^{NINE_DIGITS}\{{\s*".*\}}$'
NAMED_LINE: Final = f"{_SERVICE % _NAME_START}(?:{_TRIMMED})?"
_REPLICA_END: Final = r"[\w.-]*[-_]\d+  +\|(?: |$)"
_PREFIXES: Final = {
    Kind.COMPOSE: rf"{_SERVICE % r'\w'}(?:{_TRIMMED})?",
    Kind.KUBECTL: f"{_POD}(?:{_TRIMMED})?",
    Kind.TIMESTAMPED: f"^{_ANY_DIGITS}",
}
_STRICT_PREFIXES: Final = {
    Kind.COMPOSE: f"{_SERVICE % '[A-Za-z]'}(?:{NINE_DIGITS})?",
    Kind.KUBECTL: f"{_POD}(?:{NINE_DIGITS})?",
    Kind.TIMESTAMPED: f"^{NINE_DIGITS}",
}
_FIRST_TIME: Final = re.compile(rf"(?:\S{{1,300}} [ |]*(?:\x1b\[0m )?)?({_ANY_DIGITS})".encode())
_ZONED: Final = r'"[^"]*(?:Z|UTC|GMT|:[\d.,]+ ?[+-]\d\d:?\d\d)"'
_EXACT_TIMES: Final = {"timestamp": rf"{_ZONED}|\d", "time": rf"{_ZONED}|\d{{13}}"}
"""The values of JSON that are surely instants. A short number in ``time`` may be a duration."""
_LINE_FEED: Final = "\ufdd0"
"""Unicode reserves this for internal use. The parsers rely on lines that have no line feed."""


@dataclass(frozen=True, slots=True)
class Unwrapped:
    """Lines that had envelopes of one kind.

    ``fields`` are those of the envelopes, ``texts`` what the programs wrote, without a terminal's
    codes, and ``streams`` names the stream of each line.
    """

    kind: Kind
    fields: Fields
    texts: pa.Array
    streams: pa.Array

    @property
    def times(self) -> pa.Array:
        """When the runtime received each line; null if it does not say."""
        return self.fields["time" if self.kind is Kind.DOCKER else "timestamp"]

    def lines(self) -> pa.Array:
        """The texts as the lines of a plain file."""
        if self.kind is not Kind.DOCKER:
            return self.texts
        return pc.replace_substring(pc.ascii_rtrim(self.texts, "\n"), "\n", _LINE_FEED)

    def seconds(self, rows: RowIndices) -> NDArray[np.float64]:
        """The times of some lines as seconds since 1970; NaN if unknown."""
        times = self.times.take(rows)
        start = pc.utf8_slice_codeunits(times, 0, 19)
        whole = pc.strptime(start, "%Y-%m-%dT%H:%M:%S", "s", error_is_null=True).cast(pa.int64())
        fractions = pc.replace_substring_regex(times, r"^.{19}(\.\d{1,3})?.*|^.*", r"0\1")
        return np.asarray(pc.add(fractions.cast(pa.float64()), whole).fill_null(np.nan))


def prefix_of(log: LogFormat, kind: Kind) -> str:
    """The pattern of an envelope that is in front of a line."""
    return (_STRICT_PREFIXES if log.is_strict else _PREFIXES)[kind]


def certain_lines(log: LogFormat) -> dict[Kind, str]:
    """The lines with an envelope that no other format resembles, so that any log may have them."""
    start = "[A-Za-z]" if log.is_strict else _NAME_START
    return {Kind.COMPOSE: f"^{start}{_REPLICA_END}", Kind.TIMESTAMPED: _TIMED_JSON}


def without_repeated_times(lines: pa.Array) -> pa.Array:
    """Docker splits long binary lines into parts, and prints the line's time before each part."""

    def repair(line: bytes) -> bytes:
        if not (first := _FIRST_TIME.match(line)):
            return line
        # If a part ends inside a character, Docker replaces the fragments by longer characters.
        part = rb"(?s)(.{%d,%d}?)%s" % (size, size + 16, re.escape(first[1]))
        return first[0] + re.sub(part + rb"|(.+)", rb"\1\2", line[first.end() :])

    size = containers.DOCKER_PART_BYTES
    if not (is_long := sizes_of(lines) > size).any():
        return lines
    repaired = pa.array(map(repair, lines.filter(is_long).to_pylist()), lines.type)
    return pc.replace_with_mask(lines, is_long, repaired)


def unwrap(
    log: LogFormat, kind: Kind, heads: pa.Array, tails: pa.Array, calendar: Calendar
) -> Unwrapped:
    """Unwraps records of one kind of envelope, whose split lines have been joined."""
    if kind is Kind.CRI:
        fields, texts = containers.cri_fields(heads, calendar)
    elif kind is Kind.DOCKER:
        fields, texts = containers.docker_fields(heads, tails)
        texts = pc.coalesce(containers.unescaped(texts), texts)
    else:
        _, fields, texts = split_header(heads, prefix_of(log, kind))
        fields["timestamp"] = json_values.present(fields["timestamp"])
        is_short = np.asarray(fields["timestamp"].is_null()) & (not log.is_strict)
        if is_short.any() and (is_short := is_short & matches(texts, rf'^{_ANY_DIGITS}\{{"')).any():
            _, own, rest = split_header(texts.filter(is_short), f"^{_ANY_DIGITS}")
            texts = pc.replace_with_mask(texts, is_short, rest)
            fields["timestamp"] = pc.replace_with_mask(
                fields["timestamp"], is_short, own["timestamp"]
            )
    names = [fields[name] for name in ("pod", "container", "stream") if name in fields]
    streams = pc.binary_join_element_wise(*names, "/") if names else pa.repeat("", len(texts))
    return Unwrapped(kind, fields, as_text(texts.view(pa.binary())), streams)


def wrapped_documents(
    unwrapped: Unwrapped, rows: RowIndices, sizes: RowIndices, inner: pa.Array
) -> pa.Array:
    """Adds the fields of their envelopes to ``inner``, the documents of records in streams.

    ``rows`` has the lines of one record after the other, and ``sizes`` their number in each record.
    """
    firsts = np.cumsum(sizes) - sizes
    fields = {name: values.take(rows[firsts]) for name, values in unwrapped.fields.items()}
    is_docker, inner = unwrapped.kind is Kind.DOCKER, inner.view(pa.string())
    texts = joined(unwrapped.texts.take(rows), sizes, "" if is_docker else "\n")
    if "partial" in fields:
        is_partial = np.asarray(unwrapped.fields["partial"].is_valid())[rows]
        fields["partial"] = pc.if_else(np.logical_or.reduceat(is_partial, firsts), "true", None)
    if is_docker:
        inner = pc.replace_substring(inner, _LINE_FEED, "\\n")
    # Queries on the runtimes' logs can rely on a field with the whole text, whatever its format.
    keeps_text = is_docker or unwrapped.kind is Kind.CRI
    text = {"log" if is_docker else "message": escaped(texts)}
    times = unwrapped.times.take(rows[firsts])
    documents, is_object = inner, matches(texts, f"(?s){containers.OBJECT}")
    if is_object.any():
        own = {name: values.filter(is_object) for name, values in (fields | text).items()}
        objects = texts.filter(is_object)
        if (is_doubtful := _have_doubtful_times(objects, is_docker)).any():
            own["@timestamp"] = pc.if_else(is_doubtful, times.filter(is_object), None)
        found = containers.with_inner_fields(own, objects, keeps_text)
        documents = pc.replace_with_mask(documents, is_object, found)
    if (is_text := ~is_object).any():
        fields |= text if keeps_text else {}
        own = {name: values.filter(is_text) for name, values in fields.items()}
        found = _with_parsed_fields(own, times.filter(is_text), inner.filter(is_text))
        documents = pc.replace_with_mask(documents, is_text, found)
    return documents.view(pa.binary())


def _have_doubtful_times(objects: pa.Array, is_docker: bool) -> Mask:
    """Which objects lack an instant in a field that --time auto prefers to the envelope's."""
    found = np.zeros(len(objects), np.bool_)
    for name in ("timestamp", "time") if is_docker else ("timestamp",):
        if (has_key := matches(objects, key := rf'"{name}"\s*:\s*')).any():
            found |= has_key & ~matches(objects, f"{key}(?:{_EXACT_TIMES[name]})")
    return found & ~matches(objects, '"@timestamp"') if found.any() else found


def _with_parsed_fields(fields: Fields, times: pa.Array, inner: pa.Array) -> pa.Array:
    """``inner`` has flat objects that the parsers have written, so a search finds their keys."""
    data = bytes(inner.buffers()[2])

    @cache
    def has_key(name: str) -> Mask:
        if f'"{name}":'.encode() not in data:
            return np.zeros(len(inner), np.bool_)
        return matches(inner, f'[{{,]"{name}":')

    # Programs often omit the zone or the date, and --time auto prefers a field of this name.
    has_own_time = (has_key("timestamp") | has_key("time")) & ~has_key("@timestamp")
    fields = fields | {"@timestamp": pc.if_else(has_own_time, times, None)}
    outer = containers.outer_objects(fields, has_key)
    return pc.if_else(pc.equal(inner, "{}"), outer, json_values.merged(outer, inner))
