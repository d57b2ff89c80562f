"""Re-exports :mod:`alder.catalog.index_settings` for programs written against the first release."""

from alder.catalog.index_settings import *  # noqa: F403
