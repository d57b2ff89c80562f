"""A PostgreSQL table as a source: a snapshot, then its changes by logical replication."""
