"""Template hashes: how a tailer tells a leaf which documents differ only in their values.

The decoder hashes the text between the values of a document, and how each value is written. Equal
hashes promise that a template which rebuilds one of the documents from its columns rebuilds them
all, byte for byte. So a seal neither searches for their templates nor compares each document.

A hash of 0 promises nothing. The hashes are no part of a row: they last only until its seal, and
their seed is a secret of the tailer's process.
"""

from typing import Final

TEMPLATE_HASHES: Final = "_template"
"""A pushed column (int64). Whoever changes a row's document or columns must drop it."""
