"""Verification: checks indexes against scans, and replicas against a rebuild from the log."""
