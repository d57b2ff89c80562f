"""Moves the records of one partition from the source to the leaves."""
