"""A quick comparison of this checkout with an earlier commit: ``make scorecard``."""
