"""The kinds of column index, with one module for each kind.

The docstring of each module says which conditions the index supports, how the index is stored and
where the algorithm comes from. An index is built when a segment is written. `base.py` has the
interface, and `registry.py` chooses the kind for a column.

For a condition, an index returns candidate rows: all rows that meet the condition, and possibly
false positives, which the query then filters out. An index may also report that its result is
exact. An index must never leave out a row that meets the condition (invariant I3).
"""
