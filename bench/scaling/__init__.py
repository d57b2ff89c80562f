"""Measures what each role of a cluster spends on the same work, as the number of leaves grows."""
