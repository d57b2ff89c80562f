"""Carries out moves, splits and merges, as state machines that are stored in the catalog."""
