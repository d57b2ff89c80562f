"""The read side of a shard: immutable snapshots that are replaced after each commit."""
