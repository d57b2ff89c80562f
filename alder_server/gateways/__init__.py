"""The HTTP and PostgreSQL gateways, which call the same services as gRPC clients do.

Authentication and privilege checks are the same for all three protocols.
"""
