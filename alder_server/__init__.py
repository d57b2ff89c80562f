"""Everything that composes the tiers or stands in front of them: servers, gateways, offline tools.

This is the only package that imports more than one tier.
"""
