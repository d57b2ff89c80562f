"""The benchmark rows, by topic. Each is a function that takes a World and returns a Row."""
