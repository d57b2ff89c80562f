"""Turns decoded records into rows with a time, a key and a slot."""
