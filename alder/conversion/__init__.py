"""Converts between Python values, data frames, Arrow, JSON and the records of the log."""

from alder.moved_modules import keep_released_names

keep_released_names(__name__)
