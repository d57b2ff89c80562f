"""The HTTP and PostgreSQL gateways. They call the same services as gRPC, with the same checks."""
