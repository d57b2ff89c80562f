"""The background work of a leaf: opening, syncing, sealing, merging and repairing shards."""
