"""Deterministic generators of benchmark data, following published shapes and counts."""
