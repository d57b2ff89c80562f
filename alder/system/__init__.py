"""The local machine and the Python interpreter: resources, disks and imports."""

from alder.moved_modules import keep_released_names

keep_released_names(__name__)
