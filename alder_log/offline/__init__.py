"""Work on a log that no server has open."""
