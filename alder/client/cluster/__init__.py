"""``connection.cluster``: replica placement, and the jobs that change it."""

from alder.moved_modules import keep_released_names

keep_released_names(__name__)
