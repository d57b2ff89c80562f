"""Builds the request that leaves get for each table that a statement reads."""
