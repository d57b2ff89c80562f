"""Reads and filters batches of rows. Every operator of a leaf is built on this package."""
