"""Removes old records from the embedded log once nothing needs them."""
