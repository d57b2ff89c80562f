"""Decodes typed tables, such as Parquet, into the same column layout as JSON documents."""
