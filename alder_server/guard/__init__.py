"""Stands before the services of a process: authenticates, checks, audits, filters answers."""
