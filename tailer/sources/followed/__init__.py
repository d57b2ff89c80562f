"""Follows growing files through rotation, and appends their lines to the collection's log."""
