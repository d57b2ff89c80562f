"""Converts the usual lines of access logs by splitting them at spaces.

The documents are the same as those of the general pattern, byte for byte. RE2 tests a line ten
times as fast as it extracts groups, and lines that pass this test need no escaping in JSON.
"""

from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from alder_common.arrays.json_tokens import escaped
from alder_common.sql.time_names import MONTH
from tailer.decode.time_grammar import FIXED_TIME, Calendar, iso_timestamps
from tailer.sources.files.logs import json_values
from tailer.sources.files.logs.lines import split_columns

_WORD: Final = r'[^\x00-\x20"\\]+'
_NUMBER: Final = r"(?:0|[1-9]\d{0,17}|-)"
PLAIN_ACCESS_LINE: Final = (
    rf"^{_WORD} - {_WORD} \[\d\d/{MONTH}/\d{{4}}:\d\d:\d\d:\d\d [+-]\d{{4}}\] "
    rf'"[A-Z]+ /(?:{_WORD})? HTTP/[\d.]+" {_NUMBER} {_NUMBER}'
    rf'(?: "{_WORD}" "[^\x00-\x1f"\\]+"(?: .*)?)?$'
)


def plain_access_documents(lines: pa.Array, calendar: Calendar) -> pa.Array:
    """Converts lines that match :data:`PLAIN_ACCESS_LINE`."""
    words = split_columns(lines, " ", 12)
    client, _, user, time, zone, method, target, protocol, status, size, referer, rest = words
    path, query = split_columns(target, "?", 2)
    _, agent, extra = split_columns(rest, '"', 3)
    times = pc.ascii_trim(pc.binary_join_element_wise(time, zone, " "), "[]")
    present = json_values.present
    return json_values.objects(
        {
            "client": present(client),
            "user": present(user),
            "timestamp": iso_timestamps(times, FIXED_TIME, calendar),
            "method": pc.ascii_ltrim(method, '"'),
            "path": path,
            "query": present(query),
            "protocol": pc.ascii_rtrim(protocol, '"'),
            "status": present(status),
            "bytes": present(size),
            "referer": present(pc.ascii_trim(referer, '"')),
            "user_agent": present(agent),
            "extra": escaped(present(pc.binary_replace_slice(extra, 0, 1, ""))),
        },
        typed={"status", "bytes"},
    )
