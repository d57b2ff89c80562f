"""Replaces NaN and infinities before orjson sees them, because it would write null."""

import math

import orjson


def with_floats_named(value: object) -> object:
    """Replaces non-finite floats at any depth.

    Infinities become the bare words that the decoder reads as floats. It would read a bare NaN as
    null, so NaN becomes a string.
    """
    if isinstance(value, dict):
        return {key: with_floats_named(inner) for key, inner in value.items()}
    if isinstance(value, list):
        return [with_floats_named(inner) for inner in value]
    if not isinstance(value, float) or math.isfinite(value):
        return value
    return "NaN" if math.isnan(value) else orjson.Fragment("Infinity" if value > 0 else "-Infinity")
