"""One module per kind of request. Each waits for its shards, holds them, and uses a thread."""
