"""The write side of one shard replica: applying pushes, sealing, merging and recovery."""
