"""Types of values, and the coercions that turn each value into what its expression needs."""
