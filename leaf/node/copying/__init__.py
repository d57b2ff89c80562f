"""Replicas that are made of other replicas: for moves, splits and merges, and as a repair."""
