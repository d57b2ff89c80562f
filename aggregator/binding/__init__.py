"""Binding: one pass that resolves every name of a statement and gives every expression a type."""
