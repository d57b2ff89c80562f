"""Builds the requests to the leaves, one for each table of a statement."""
