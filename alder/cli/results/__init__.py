"""Runs statements for `alder sql`, and gets their results to a terminal, a pipe or a file."""
