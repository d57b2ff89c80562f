"""The collection's own log as a source."""
