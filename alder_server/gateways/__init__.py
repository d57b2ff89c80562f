"""Protocols beside gRPC. Each translates to calls of the same services, with the same checks."""
