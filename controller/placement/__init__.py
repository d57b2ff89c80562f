"""Decides where replicas should be. Without I/O: the same cluster always gives the same plan."""
