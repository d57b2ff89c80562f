"""Verification: compares indexes with scans, and replicas with a rebuild from the log."""
