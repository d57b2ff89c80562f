"""RocksDB stores: the only code that imports the binding, and the classification of errors."""
