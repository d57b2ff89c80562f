"""Loads the definitions of the emulated PostgreSQL system tables from `tables.sql`.

This module also determines the input tables on which each system table depends. Input tables hold
the caller's metadata, such as relations and columns, and are filled for each query.
"""

import re
from importlib.resources import files
from typing import Final

DEFINITIONS: Final = files(__package__).joinpath("tables.sql").read_text()
INPUTS: Final = {
    name: frozenset(re.findall(r"input\.(\w+)", body))
    for name, body in re.findall(
        r"^CREATE (?:TABLE|VIEW) (pg_\w+|info\.\w+)([^;]*)", DEFINITIONS, re.MULTILINE
    )
}
"""The input tables that each system table reads, keyed like ``pg_class`` or ``info.columns``."""
