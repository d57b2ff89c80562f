"""The rules for rows, keys and tombstones, as pure functions without I/O."""
