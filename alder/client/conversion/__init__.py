"""Converts between Python values, data frames, Arrow and JSON."""
