"""Generated from `protos/alder/v1`; see `make protos`."""

from alder.moved_modules import keep_released_names

keep_released_names(__name__)
