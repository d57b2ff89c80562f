"""Runs statements for `alder sql`, and writes their results to a terminal, a pipe or a file."""
