"""Discovers the partitions of sources, and their first and end offsets."""
