"""Converts between Python values, data frames, Arrow, JSON and the records of the log."""
