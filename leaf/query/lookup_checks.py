"""Checks the conditions of a point lookup on its few rows, with Arrow instead of DuckDB."""

from typing import Final, Protocol

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.catalog import members
from alder.catalog.field_types import column_name
from leaf.kernels.grouping import Unsupported
from leaf.query import list_reads
from leaf.query.conditions import Condition, stored_values
from leaf.query.lookup_values import BoundColumn
from leaf.rows.row_ids import Streams, is_id, parse_ids
from leaf.snapshot.selection import SelectedRows, list_paths, row_ids_of

_COMPARED_ELEMENTS_MAX: Final = 1 << 18
_COMPARE: Final = {
    "=": pc.equal,
    "<>": pc.not_equal,
    "<": pc.less,
    "<=": pc.less_equal,
    ">": pc.greater,
    ">=": pc.greater_equal,
}
TIME_TAGS: Final = {pa.timestamp("us"): "timestamp", pa.date32(): "date"}


class Check(Protocol):
    """Decides which rows meet one condition."""

    def mask(self, selected: SelectedRows, streams: Streams) -> NDArray[np.bool_]:
        """True for the rows that meet the condition."""
        ...


class ValueCheck:
    """Compares the values of a column with constants."""

    def __init__(self, condition: Condition, values: BoundColumn) -> None:
        """Raises Unsupported where comparing isn't surely what SQL says."""
        kind, constants = values.kind, condition.values
        if kind in TIME_TAGS:
            constants = stored_values(condition, TIME_TAGS[kind], mixed=False) or ()
            fits = bool(constants)
        elif kind == pa.bool_():
            fits = condition.operator in {"=", "in", "<>"}
            fits = fits and all(isinstance(one, bool) for one in constants)
        elif kind == pa.string():
            fits = all(isinstance(one, str) for one in constants)
        else:
            allowed = (int, float) if kind == pa.float64() else int
            fits = kind in {pa.int32(), pa.int64(), pa.float64()}
            fits = fits and all(
                isinstance(one, allowed) and not isinstance(one, bool) for one in constants
            )
        if not fits or condition.operator not in {"in", *_COMPARE}:
            raise Unsupported
        self._values = values
        self._operator = condition.operator
        self._constants = _one_zero(pa.array(constants, pa.int64() if kind == pa.int32() else kind))

    def mask(self, selected: SelectedRows, streams: Streams) -> NDArray[np.bool_]:
        """True where the condition holds. Raises Unsupported for NaN, and AlderError(CORRUPT)."""
        return self._met(self._values.of(selected, streams))

    def _met(self, values: pa.Array | pa.ChunkedArray) -> NDArray[np.bool_]:
        kind = self._constants.type
        column = _one_zero(values.cast(kind))
        if kind == pa.float64() and pc.any(pc.is_nan(column)).as_py():
            raise Unsupported
        if self._operator == "in":
            met = pc.is_in(column, value_set=self._constants)
        else:
            met = _COMPARE[self._operator](column, self._constants[0])
        return np.asarray(pc.fill_null(met, False))


class AnyElementCheck(ValueCheck):
    """Compares a member of all elements of a document with constants."""

    def __init__(self, condition: Condition, values: BoundColumn) -> None:
        super().__init__(condition, values)
        self._name = column_name(condition.tags[0], condition.path)
        self._lists = list_paths(members.list_path(condition.path))

    def mask(self, selected: SelectedRows, streams: Streams) -> NDArray[np.bool_]:
        """True where the condition holds for some element."""
        batch = list_reads.whole_batch(selected, streams)
        found, owners = np.zeros(len(batch), dtype=bool), np.arange(len(batch))
        for path in self._lists:
            batch, counts = batch.elements(path)
            if len(batch) > _COMPARED_ELEMENTS_MAX:
                raise Unsupported
            owners = owners.repeat(counts)
        if len(batch):
            found[owners[self._met(batch.column(self._name, self._values.kind))]] = True
        return found


def _one_zero(values: pa.Array | pa.ChunkedArray) -> pa.Array | pa.ChunkedArray:
    """The values with 0.0 for -0.0, which Arrow takes for another value in a set."""
    return pc.add(values, 0.0) if values.type == pa.float64() else values


class IdCheck:
    """Compares the ids of rows without a key, which say where the rows stand in the log."""

    def __init__(self, condition: Condition) -> None:
        """Raises Unsupported for a comparison of their order."""
        if condition.operator not in {"=", "in"}:
            raise Unsupported
        self.condition: Final = condition
        self._known: dict[Streams, NDArray[np.int64]] = {}

    def mask(self, selected: SelectedRows, streams: Streams) -> NDArray[np.bool_]:
        """True for the rows with these ids. Raises AlderError(CORRUPT)."""
        known = self._known.get(streams)
        if known is None:
            ids = [one for one in self.condition.values if isinstance(one, str)]
            known = self._known[streams] = parse_ids(filter(is_id, ids), streams)
        return np.isin(row_ids_of(selected), known)
