"""The logs of container runtimes, which wrap each line of a program and split the long ones."""

import threading
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder_common.arrays.json_tokens import escaped
from tailer.decode.engine import Engine
from tailer.decode.model import Mask, RowIndices
from tailer.sources.files.logs import json_values
from tailer.sources.files.logs.lines import as_text, joined, matches, sizes_of, split_header
from tailer.sources.files.logs.patterns import CRI_PREFIX, QUOTED
from tailer.sources.files.logs.timestamps import FIXED_TIME, Calendar, iso_timestamps

DOCKER_PART_BYTES: Final = 16_384
_DOCKER_START: Final = '{"log":"'
_DOCKER_END: Final = (
    r'(?P<stream>stdout|stderr)",(?:"attrs":(?P<attrs>\{.*\}),)?"time":"(?P<time>[\w:.+-]+)"\}$'
)
_AFTER_TEXT: Final = '","stream":"'
DOCKER_LINE: Final = rf'^\{{"log":"{QUOTED}{_AFTER_TEXT}{_DOCKER_END}'
_COMMA_LAST: Final = rf'^(?:[^"]|"{QUOTED}")*,\s*[\]}}]'
"""DuckDB accepts this error in JSON, but the decoder does not."""
_TYPED: Final = frozenset({"attrs", "partial", "container_attrs", "container_partial"})
_engines: Final = threading.local()


def are_partial(lines: pa.Array) -> Mask:
    """Which lines of containers are continued by the next line of their stream."""
    is_long = sizes_of(lines) >= DOCKER_PART_BYTES
    has_no_end = ~matches(lines, rf'^\{{"log":"{QUOTED}\\n{_AFTER_TEXT}', "^[^{]")
    return matches(lines, "^[^ {]+ [^ ]+ P") | (is_long & has_no_end)


def are_errors(lines: pa.Array) -> Mask:
    """Which lines of containers belong to the stream stderr."""
    return matches(lines, "^[^ {]+ stderr", rf'^\{{"log":"{QUOTED}{_AFTER_TEXT}stderr')


def added_texts(lines: pa.Array) -> pa.Array:
    """What each line adds to the part before it. Docker's text stays escaped."""
    wrapping = rf'{CRI_PREFIX} ?|^\{{"log":"({QUOTED})".*'
    return pc.replace_substring_regex(lines, wrapping, r"\3")


def whole_cri_lines(heads: pa.Array, parts: pa.Array, counts: RowIndices) -> pa.Array:
    """Makes one line of each run of binary ``parts``, since a split may fall inside a character.

    Each has the time of its first part, which is in ``heads``, and the mark of its last part.
    """
    texts = pc.replace_substring_regex(parts, r"^[^ ]+ [^ ]+ [^ ]+ ?|\r+$", "")
    whole = as_text(joined(texts.view(pa.string()), counts, "").view(pa.binary()))
    is_cut = matches(parts.take(np.cumsum(counts) - 1), "^[^ ]+ [^ ]+ P")
    starts = pc.replace_substring_regex(heads, "^([^ ]+ [^ ]+).*", r"\1")
    return pc.binary_join_element_wise(starts, pc.if_else(is_cut, "P", "F"), whole, " ")


def cri_documents(lines: pa.Array, calendar: Calendar) -> pa.Array:
    """Converts the lines that Kubernetes writes. One whose end has not come is ``partial``."""
    _, prefix, text = split_header(lines, f"{CRI_PREFIX} ?")
    fields = {
        "timestamp": iso_timestamps(prefix["timestamp"], FIXED_TIME, calendar),
        "stream": prefix["stream"],
        "message": escaped(text),
        "partial": pc.if_else(matches(lines, "^[^ ]+ [^ ]+ P"), "true", None),
    }
    is_object = matches(text, r'^\s*\{\s*".*\}\s*$')
    return _with_inner_fields(fields, is_object, text.filter(is_object))


def docker_documents(heads: pa.Array, tails: pa.Array) -> pa.Array:
    """Converts the records of Docker's logging driver json-file."""
    halves = pc.split_pattern(heads, _AFTER_TEXT, max_splits=1).flatten()
    text, end = (halves.take(np.arange(first, len(halves), 2)) for first in (0, 1))
    text = pc.binary_replace_slice(text, 0, len(_DOCKER_START), "")
    fields = {"log": pc.binary_join_element_wise(text, tails, "")}
    fields |= split_header(end, f"^{_DOCKER_END}")[1]
    fields["attrs"] = json_values.present(fields["attrs"])
    is_object = matches(fields["log"], r'^ *\{ *\\".*\}(?: |\\[rn])*$')
    inner = pc.binary_join_element_wise('"', fields["log"].filter(is_object), '"', "")
    if len(inner):
        inner = _engine().map("try(v ->> '$')", inner).cast(pa.string()).fill_null("")
    return _with_inner_fields(fields, is_object, inner)


def _with_inner_fields(fields: dict[str, pa.Array], is_object: Mask, inner: pa.Array) -> pa.Array:
    """Adds the fields of the lines that are JSON objects, which are given as ``inner``.

    The program's fields keep their names. If the runtime has a field of the same name, that gets a
    prefix, except for the line's text, which is left out.
    """
    if not len(inner):
        return json_values.objects(fields, _TYPED)
    keys = _engine().map("try(json_keys(v))", inner)
    is_valid = np.asarray(keys.is_valid()) & ~matches(inner, _COMMA_LAST)
    is_object[is_object] = is_valid
    inner, keys = pc.ascii_trim_whitespace(inner.filter(is_valid)), keys.filter(is_valid)
    owners = np.flatnonzero(is_object)[np.asarray(pc.list_parent_indices(keys))]
    for name, values in list(fields.items()):
        is_taken = np.zeros(len(values), np.bool_)
        is_taken[owners[np.asarray(pc.equal(keys.flatten(), name))]] = True
        if is_taken.any():
            fields[name] = pc.if_else(is_taken, None, values)
            if name not in {"message", "log"}:
                fields[f"container_{name}"] = pc.if_else(is_taken, values, None)
    outer = json_values.objects(fields, _TYPED)
    opened = pc.utf8_slice_codeunits(outer.filter(is_object), 0, -1)
    merged = pc.binary_join_element_wise(opened, pc.binary_replace_slice(inner, 0, 1, ""), ",")
    return pc.replace_with_mask(outer, is_object, merged)


def _engine() -> Engine:
    """Connecting to DuckDB takes longer than reading a few lines."""
    engine: Engine = vars(_engines).setdefault("engine", Engine())
    return engine
