"""Builds replicas from other replicas, for moves, splits, merges and repairs."""
