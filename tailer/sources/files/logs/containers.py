"""The logs of container runtimes, which wrap each line of a program and split the long ones."""

import threading
from collections.abc import Callable
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tailer.decode.engine import Engine
from tailer.decode.headers import sizes_of, split_header
from tailer.decode.model import Mask, RowIndices
from tailer.decode.time_grammar import FIXED_TIME, Calendar, iso_timestamps
from tailer.sources.files.logs import json_values
from tailer.sources.files.logs.lines import as_text, joined, matches, split_columns
from tailer.sources.files.logs.patterns import CRI_PREFIX, QUOTED

Fields = dict[str, pa.Array]
"""Columns of escaped strings, or of JSON values for ``attrs`` and ``partial``."""
OBJECT: Final = r'^\s*\{\s*".*\}\s*$'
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


def cri_fields(lines: pa.Array, calendar: Calendar) -> tuple[Fields, pa.Array]:
    """The fields and texts of the lines of Kubernetes. An unfinished one is ``partial``."""
    _, prefix, text = split_header(lines, f"{CRI_PREFIX} ?")
    times = prefix["timestamp"]
    is_iso = matches(times, "^[^,]*Z$").all()
    return {
        "timestamp": times if is_iso else iso_timestamps(times, FIXED_TIME, calendar),
        "stream": prefix["stream"],
        "partial": pc.if_else(matches(lines, "^[^ ]+ [^ ]+ P"), "true", None),
    }, text


def docker_fields(heads: pa.Array, tails: pa.Array) -> tuple[Fields, pa.Array]:
    """The fields and the escaped texts of the records of Docker's logging driver json-file."""
    text, end = split_columns(heads, _AFTER_TEXT, 2)
    fields = split_header(end, f"^{_DOCKER_END}")[1]
    fields["attrs"] = json_values.present(fields["attrs"])
    text = pc.binary_replace_slice(text, 0, len(_DOCKER_START), "")
    return fields, pc.binary_join_element_wise(text, tails, "")


def unescaped(texts: pa.Array) -> pa.Array:
    """Decodes the content of JSON strings. An invalid one becomes null."""
    if texts.null_count == len(texts):
        return texts
    quoted = pc.binary_join_element_wise('"', texts, '"', "")
    return _engine().map("try(v ->> '$')", quoted).cast(pa.string())


def with_inner_fields(fields: Fields, texts: pa.Array, keeps_text: bool) -> pa.Array:
    """Adds the fields of those ``texts`` that are valid JSON objects. Other rows may be null.

    Without ``keeps_text``, only the other rows have the runtime's ``message``.
    """
    is_object, inner = np.array(texts.is_valid()), texts.drop_null()
    if not len(inner):
        return json_values.objects(fields, _TYPED)
    keys = _engine().map("try(json_keys(v))", inner)
    is_valid = np.asarray(keys.is_valid()) & ~matches(inner, _COMMA_LAST)
    is_object[is_object] = is_valid
    inner, keys = pc.ascii_trim_whitespace(inner.filter(is_valid)), keys.filter(is_valid)
    owners = np.flatnonzero(is_object)[np.asarray(pc.list_parent_indices(keys))]

    def has_key(name: str) -> Mask:
        found = np.zeros(len(is_object), np.bool_)
        found[owners[np.asarray(pc.equal(keys.flatten(), name))]] = True
        return found

    if not keeps_text:
        fields = fields | {"message": pc.if_else(is_object, None, fields["message"])}
    outer = outer_objects(fields, has_key)
    return pc.replace_with_mask(
        outer, is_object, json_values.merged(outer.filter(is_object), inner)
    )


def outer_objects(fields: Fields, has_key: Callable[[str], Mask]) -> pa.Array:
    """The runtime's fields as objects. ``has_key`` says in which rows the program uses a name.

    The program's fields keep their names. If the runtime has a field of the same name, that gets a
    prefix, except for the line's text, which is left out.
    """
    fields = dict(fields)
    for name, values in list(fields.items()):
        if (is_taken := has_key(name)).any():
            fields[name] = pc.if_else(is_taken, None, values)
            if name not in {"message", "log"}:
                fields[f"container_{name}"] = pc.if_else(is_taken, values, None)
    return json_values.objects(fields, _TYPED)


def _engine() -> Engine:
    """Connecting to DuckDB takes longer than reading a few lines."""
    engine: Engine = vars(_engines).setdefault("engine", Engine())
    return engine
