"""Identities, privileges, quotas, access tokens and the nodes' secret."""
