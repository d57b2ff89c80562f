"""A client that has logged in: its messages, statements, settings and open results."""
