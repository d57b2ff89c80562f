"""Rewrites an aggregation to read the groups of an accelerated view. Reads no stored data."""
