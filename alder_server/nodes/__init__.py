"""Starts the nodes of a cluster, and holds what every server process needs."""
