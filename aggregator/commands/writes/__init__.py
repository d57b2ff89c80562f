"""Statements that create, fill, rename and drop collections, and that export results."""
