"""Models clusters of 4 to 1,000 leaves with formulas and simulation."""
