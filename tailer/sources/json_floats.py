"""Converts NaN and infinity to strings, because JSON lacks them and orjson would write null."""

import math


def with_floats_named(value: object) -> object:
    """Replaces non-finite floats, at any depth, by the strings NaN, Infinity and -Infinity."""
    if isinstance(value, dict):
        return {key: with_floats_named(inner) for key, inner in value.items()}
    if isinstance(value, list):
        return [with_floats_named(inner) for inner in value]
    if isinstance(value, float) and not math.isfinite(value):
        return "NaN" if math.isnan(value) else "Infinity" if value > 0 else "-Infinity"
    return value
