"""RocksDB stores: the only imports of its binding, and what tells damage from passing trouble."""
