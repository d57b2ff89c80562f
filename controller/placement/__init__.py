"""Plans where replicas should be. Does no I/O: the same cluster always gives the same plan."""
