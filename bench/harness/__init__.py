"""Starts the systems under test, generates load, and measures their resource usage."""
