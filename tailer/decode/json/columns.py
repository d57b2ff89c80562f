"""Collects the columns of a piece of input, from the scanner and from the reference decoder."""

from collections import defaultdict
from collections.abc import Iterable

import pyarrow as pa
import pyarrow.compute as pc

from alder_common.records.sparse_columns import Entries, join_entries, packed_column, packed_name


class Columns:
    """Ordinary and packed columns of ``rows`` rows. ``packs`` allows packed ones."""

    def __init__(self, rows: int, packs: bool) -> None:
        self.rows = rows
        self.packs = packs
        self.ordinary: dict[str, pa.Array] = {}
        self.packed: defaultdict[str, list[Entries]] = defaultdict(list)
        """The values of rare fields, by type."""

    def add(self, named: Iterable[tuple[str, pa.Array]]) -> None:
        """Adds ordinary columns, or values in the rows where such a column has none yet."""
        for name, values in named:
            earlier = self.ordinary.get(name)
            self.ordinary[name] = values if earlier is None else pc.coalesce(earlier, values)

    def by_name(self) -> dict[str, pa.Array]:
        """All columns."""
        return self.ordinary | {
            packed_name(tag): packed_column(tag, join_entries(parts), self.rows)
            for tag, parts in self.packed.items()
        }
