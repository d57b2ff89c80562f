"""`alder serve`: all tiers on one machine, in one process or with separate query processes."""
