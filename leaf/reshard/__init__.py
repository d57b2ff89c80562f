"""Splits and merges: the store of a new shard, made of checkpoints of those that it replaces."""
