"""Commits: records of any size and in any topics, which are stored all together or not at all.

This is optimistic concurrency control. A writer reads without locks, and then sends its records
with conditions on what it has read (``CommitPart`` in ``log.proto``). The log

1. stages the records, in a temporary file if there are many (:mod:`.staging`);
2. locks the commit's topics, so that appends to them wait while other topics go on;
3. checks the conditions against the records that the writer has not read (:mod:`.conditions`);
4. reserves consecutive log times, and writes the blocks (:mod:`.writer`);
5. applies the changes of the catalog, if there are any (:mod:`.edits`);
6. moves the ends of all its partitions at once, which makes the records readable.

The last write of step 4 decides the commit. It has the commit's record (:mod:`.index`) and the
intent to change the catalog. If there are earlier writes, the first stores a marker and the last
removes it. Whoever opens a store with such a marker, or a copy of that store, deletes the blocks.

One small message without conditions skips all this, and joins a group commit like an append.

Shards apply each partition at their own pace, so their positions may be inside a commit. Readers
use the commits' records to move such a cut back (:mod:`.cuts`).
"""
