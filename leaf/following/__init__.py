"""Shards in query processes: read-only copies that follow the writer process."""
