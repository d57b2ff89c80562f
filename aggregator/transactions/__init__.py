"""Sessions and their transactions.

A transaction changes nothing that others can see until it commits, and it takes no locks:

1. A write computes its records as it does outside a transaction, and *stages* them in a temporary
   file (``staging.py``), each with the conditions under which it is still right.
2. A change of the catalog joins a list of edits (``pending_catalog.py``). A new table is a private
   collection under a hidden name, and the edit is the rename that publishes it.
3. The transaction's statements see the catalog with these edits, and each collection with the
   staged records on top of the cut (:mod:`aggregator.gather.own_changes`).
4. COMMIT sends records, conditions and edits to the log in one call (``committing.py``). The log
   stores all of them, or refuses with CONFLICT.

So ROLLBACK only forgets, and a savepoint is a length of the file and an earlier list of edits. If
the process dies, the file goes with it, and the leases of its private collections end.
"""
