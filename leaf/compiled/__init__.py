"""Loops over rows that run as machine code. It depends on no other package of the leaf."""
