"""Verification: builds a collection again from its log and compares it with the serving one.

In this package "log" is the new copy and "serving" the collection that answers queries.
"""
