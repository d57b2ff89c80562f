"""Startup code for the nodes of a cluster, and the parts that all server processes share."""
