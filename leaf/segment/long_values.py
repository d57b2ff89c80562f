"""Measures the long values of a segment, so that merges don't gather too many of them.

Merges and splits decode at least a zone of 8,192 rows at once. Long values may compress so
well that gigabytes of them would fit into one zone of a segment of the usual size on disk.
"""

from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

SHORT_BYTES_MAX: Final = 32 << 10
MERGED_LONG_BYTES_MAX: Final = 128 << 20
"""Segments are not merged if the result would have more long bytes."""


def count_long_bytes(table: pa.Table) -> int:
    """The bytes by which values exceed SHORT_BYTES_MAX, in the column that has most of them."""
    most = 0
    for column in table.columns:
        is_text = pa.types.is_string(column.type) or pa.types.is_binary(column.type)
        if is_text and column.get_total_buffer_size() > SHORT_BYTES_MAX:
            lengths = pc.binary_length(column)
            if (pc.max(lengths).as_py() or 0) > SHORT_BYTES_MAX:
                excess = np.asarray(lengths.drop_null()) - SHORT_BYTES_MAX
                most = max(most, int(excess.clip(min=0).sum()))
    return most
