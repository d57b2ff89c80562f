"""PostgreSQL tables as sources: a snapshot, then their changes by logical replication."""
