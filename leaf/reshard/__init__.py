"""Shard splits and merges: builds a new shard from checkpoints of the shards that it replaces."""
