"""Scatter-gather: sends requests to the leaves and combines their responses."""
