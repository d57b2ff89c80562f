"""The L rows, which measure Alder under live load."""
