"""The kinds of index, one module each.

The docstring of each module says which conditions the index supports, how it is stored and where
the algorithm comes from. An index is built when a segment is written. `base.py` has the interface,
and `registry.py` chooses the kind for a column.

For a condition, an index returns candidate rows: all rows that meet the condition, and possibly
others, which the query then filters out. An index may also report that its result is exact. It must
never leave out a row that meets the condition (invariant I3).
"""
