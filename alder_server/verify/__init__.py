"""Verification: rebuilds a collection from its log and compares it with the serving one.

In this package, "log" means the rebuilt copy and "serving" means the collection that users query.
"""
