"""Constants that commands need at startup. This module must have no slow imports."""

from typing import Final

DEFAULT_ADDRESS: Final = "127.0.0.1:7700"
SERVER_VARIABLE: Final = "ALDER_SERVER"
