"""Verification: rebuilds a collection from its log and compares the copy with the original.

In this package, "log" means the rebuilt copy and "serving" means the collection that users query.
"""
