"""Interprets a cluster status for `alder status` and `alder doctor`. Does no I/O."""
