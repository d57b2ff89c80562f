"""Parses SQL text into a checked syntax tree, and expands its views and parameters."""
