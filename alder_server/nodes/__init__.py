"""Startup code for the nodes of a cluster, and the components that all server processes share."""
