"""Accesses optional modules such as pandas only if the program has already imported them."""

import sys
from typing import Any


def loaded(module: str, name: str) -> Any:
    """An attribute of a module; None if the module is not imported, or is still being imported."""
    return getattr(sys.modules.get(module), name, None)
