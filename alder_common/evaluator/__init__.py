"""Evaluates simple SELECTs over few rows in Python, for aggregators and leaves."""
