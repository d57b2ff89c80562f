"""The parts of `alder ingest`: reading files, previews, and resuming an interrupted load."""
