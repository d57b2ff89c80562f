"""How a record of a collection with merge patches asks to be applied in another way.

The mode is the record's first member, written without spaces, and is not part of the document.
Only the leaf knows whether a key has a document, so a producer can't get these effects from plain
patches and deletions.
"""

from typing import Final

MEMBER: Final = "$patch"
REPLACE: Final = '{"$patch":"replace",'
"""The record is the key's whole new document."""
CREATE: Final = '{"$patch":"create",'
"""The same, but without effect if the key has a document."""
UPDATE: Final = '{"$patch":"update",'
"""The record is a patch, without effect if the key has no document."""
MODES: Final = REPLACE, CREATE, UPDATE
