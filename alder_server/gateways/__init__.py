"""The gateways for HTTP, PostgreSQL and JSON over gRPC. They call the services that clients do.

Authentication and privilege checks are the same for all protocols.
"""
