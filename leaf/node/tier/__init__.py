"""Keeps old segments in object storage: uploads, pins, the disk limit, and checks."""
