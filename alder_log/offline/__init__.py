"""Offline tools for a log that no server has open."""
