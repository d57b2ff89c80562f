"""What requests about collections, their sources and views change in the catalog. Without I/O."""
