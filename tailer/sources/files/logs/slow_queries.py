"""Converts the log of slow queries of MySQL, MariaDB and Percona Server: a row for each query."""

from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder_common.arrays.json_tokens import escaped
from tailer.decode.headers import split_header
from tailer.decode.model import RowIndices
from tailer.decode.time_grammar import (
    DATED_TIME,
    Calendar,
    iso_epochs,
    iso_timestamps,
)
from tailer.sources.files.logs import json_values
from tailer.sources.files.logs.lines import matches
from tailer.sources.files.logs.logfmt import logfmt_documents
from tailer.sources.files.logs.model import LogFormat
from tailer.sources.files.logs.patterns import LOGFMT_PAIR

TWO_LINES: Final = (r"^# Time: \d", "^# User@Host: ")
"""The start of a header. Older servers leave out the time if it has not changed."""
FIRST_LINE: Final = "|".join(TWO_LINES)
BANNER: Final = r"^(?:\S+, Version: .* started with:$|(?i:TCP port): \d|Time\s+Id Command\s+Arg)"
"""The server writes these lines whenever it opens the file."""
_PAIRS: Final = r'(?:[ \t]+[A-Za-z]\w*:(?: +[^\s"]+)?)'
_HEADER: Final = (
    r"^(?:# Time: (?P<time>[^\n]*)\n)?"
    r"# User@Host: (?P<user>[^\[\n]*)\[(?P<login>[^\]\n]*)\] @ (?P<host>\S*) ?\[(?P<ip>[^\]\n]*)\]"
    rf"(?P<pairs>{_PAIRS}*(?:\n#{_PAIRS}+)*)(?:\n|$)"
    r"(?:(?:#\n)?(?P<comments>(?:#[^\n]*\n)*?)(?:#\n)?(?P<use>use [^\n]*;\n)?"
    r"SET (?:\w+=\d+,)*timestamp=(?P<epoch>\d{1,10}(?:\.\d+)?);(?:\n|$))?"
)


def slow_query_documents(
    log: LogFormat, texts: pa.Array, calendar: Calendar
) -> tuple[RowIndices, pa.Array]:
    """The indices and the documents of the records that have a whole header."""
    is_found, parts, statements = split_header(texts, _HEADER)
    present = json_values.present
    # Only the line with the time has fractions, but older servers write it without a zone.
    written = iso_timestamps(parts["time"], DATED_TIME, calendar)
    is_exact = matches(written, r"(?:Z|[+-]\d\d:\d\d)$")
    times = pc.coalesce(iso_epochs(present(parts["epoch"])), present(written))
    fields = {
        "timestamp": pc.if_else(is_exact, written, times),
        "user": pc.coalesce(present(parts["user"]), present(parts["login"])),
        **{name: present(parts[name]) for name in ("host", "ip")},
        "comments": present(pc.ascii_rtrim_whitespace(parts["comments"])),
        # MySQL names the database only when it changes, so a field would be missing in most rows.
        "message": pc.binary_join_element_wise(parts["use"], statements, ""),
    }
    objects = json_values.objects({name: escaped(values) for name, values in fields.items()})
    # A key such as Schema may have no value, and is then followed by the next key.
    pairs = pc.replace_substring(parts["pairs"], "\n#", " ")
    pairs = pc.replace_substring_regex(
        pairs, r"\s+(?:\w+:\s+)*(\w+): +(\S*[^\s:])|\s+\w+:", r"\1=\2 "
    )
    pairs = pc.ascii_trim_whitespace(pc.replace_substring_regex(pairs, "(^| )(?:= )+", r"\1"))
    if (has_pairs := matches(pairs, f"^(?:{LOGFMT_PAIR})+$")).any():
        measures = logfmt_documents(log, pairs.filter(has_pairs), lowers_keys=True)
        merged = json_values.merged(objects.filter(has_pairs), measures)
        objects = pc.replace_with_mask(objects, has_pairs, merged)
    return np.flatnonzero(is_found), objects
