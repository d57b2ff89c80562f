"""Helpers for `alder ingest`: reading files, previewing them, and resuming an interrupted load."""
