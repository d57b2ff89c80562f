"""Clusters of 4 to 1,000 leaves, by formulas and by simulation: ``python -m bench.sizing``."""
