"""The first stage of reading a container log: takes the lines of programs out of their envelopes.

An *envelope* is what a runtime or a tool adds to each line, such as a time and a container's name.
:func:`wrapped_documents` adds those fields back to the documents of the lines.
"""

from dataclasses import dataclass
from functools import cache
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder_common.arrays.json_tokens import escaped
from tailer.decode.headers import split_header
from tailer.decode.model import Mask, RowIndices
from tailer.decode.time_grammar import Calendar
from tailer.sources.files.logs import containers, json_values
from tailer.sources.files.logs.containers import Fields
from tailer.sources.files.logs.lines import as_text, joined, matches
from tailer.sources.files.logs.model import Kind

_TIME: Final = r"(?P<timestamp>\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{9}(?:Z|[+-]\d\d:\d\d))(?: |$)"
"""Docker and Kubernetes write all nine digits if they are asked for timestamps."""
TIMESTAMPED_LINE: Final = f"^{_TIME}"
TIMED_JSON: Final = rf'^{_TIME}\{{\s*".*\}}$'
"""The lines with only a time that no other format resembles."""
KUBECTL_LINE: Final = rf"^\[pod/(?P<pod>[\w.-]+)/(?P<container>[\w.-]+)\](?: |$)(?:{_TIME})?"
COMPOSE_LINE: Final = rf"^(?P<container>[A-Za-z][\w.@-]*) +\|(?: |$)(?:{_TIME})?"
REPLICA_LINE: Final = r"^[A-Za-z][\w.-]*[-_]\d+  +\|(?: |$)"
"""The lines of Compose that no other format resembles."""
_PREFIXES: Final = {
    Kind.COMPOSE: COMPOSE_LINE,
    Kind.KUBECTL: KUBECTL_LINE,
    Kind.TIMESTAMPED: TIMESTAMPED_LINE,
}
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


def unwrap(kind: Kind, heads: pa.Array, tails: pa.Array, calendar: Calendar) -> Unwrapped:
    """Unwraps records of one kind of envelope, whose split lines have been joined."""
    if kind is Kind.CRI:
        fields, texts = containers.cri_fields(heads, calendar)
    elif kind is Kind.DOCKER:
        fields, texts = containers.docker_fields(heads, tails)
        texts = pc.coalesce(containers.unescaped(texts), texts)
    else:
        _, fields, texts = split_header(heads, _PREFIXES[kind])
        fields["timestamp"] = json_values.present(fields["timestamp"])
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
