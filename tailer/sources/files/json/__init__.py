"""Readers for JSON files: JSON lines, arrays, and multi-line documents."""
