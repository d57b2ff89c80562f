"""Building, reading and merging sealed segments."""
