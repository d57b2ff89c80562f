"""Re-exports :class:`IndexSetting` for programs written against the first release."""

from alder.catalog.index_settings import IndexSetting

__all__ = ["IndexSetting"]
