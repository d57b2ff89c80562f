"""The archive: the log's records in object storage, from which they can leave the disk.

- `log_objects`: the format of an object, and which objects to merge.
- `reader`: reads blocks from the store.
- `archiver`: uploads, merges and erases objects, and keeps each topic's pin.
"""
