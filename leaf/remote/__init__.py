"""Reads of segments in object storage: requests, the disk cache, and reading ahead."""
