"""Settles the rows of files that have left a source; see :mod:`alder.catalog.file_changes`."""
