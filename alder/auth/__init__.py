"""Identities, privileges, quotas, access tokens and the nodes' secret."""

from alder.moved_modules import keep_released_names

keep_released_names(__name__)
