"""Statements that create, fill, change, rename and drop collections, and that export results."""
