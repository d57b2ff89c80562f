"""The session of an authenticated client: its messages, statements, settings and open results."""
