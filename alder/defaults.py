"""What commands need before they load anything else. It imports nothing that takes time."""

from typing import Final

DEFAULT_ADDRESS: Final = "127.0.0.1:7700"
SERVER_VARIABLE: Final = "ALDER_SERVER"
