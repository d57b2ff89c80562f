"""Parses and runs commands, which are all statements other than SELECT."""
