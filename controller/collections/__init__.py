"""Turns requests about collections, sources and views into catalog changes. Does no I/O."""
