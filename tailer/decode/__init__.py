"""Decodes records into one typed column per path and type.

``JsonDecoder`` decodes JSON. ``TableDecoder`` decodes tables that already have types (Parquet, or
CSV read as Arrow). Both return ``Decoded``.
"""

from tailer.decode.json.decoder import JsonDecoder
from tailer.decode.model import Decoded, DecodeLimits, Rejected
from tailer.decode.typed.tables import TableDecoder

__all__ = ["DecodeLimits", "Decoded", "JsonDecoder", "Rejected", "TableDecoder"]
