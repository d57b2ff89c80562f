"""Calls the loops that read stored pages and indexes. They have no form in numpy."""

from array import array
from collections.abc import Callable, Iterable
from ctypes import addressof, c_char, c_char_p
from typing import Any, Final

from leaf.compiled.library import LIBRARY

_POINTERS: Final = [c_char_p * (1 << bits) for bits in range(24)]
_ZERO: Final = array("q", [0])


class Malformed(Exception):
    """The loops can't read some blocks. The caller reads them in numpy, which reports damage."""


def are_loaded() -> bool:
    """True if :func:`run` may be called."""
    return bool(LIBRARY.functions)


def integers(values: Iterable[int] | bytes) -> "array[int]":
    """An array of int64, which is much cheaper to make and to pass than one of numpy."""
    return array("q", values)


def zeros(count: int) -> "array[int]":
    """An array of int64 for a loop's results."""
    return _ZERO * count


def run(loop: Callable[..., int], *arguments: Any) -> int:
    """Runs a loop without the interpreter's lock. Raises Malformed.

    Arrays must be writable, contiguous, of the loop's types and not empty. A list of blocks is
    passed as ``pages`` and ``sizes``.
    """
    kept = []
    passed: list[object] = []
    for one in arguments:
        if type(one) is list:
            kept.append(sizes := array("q", map(len, one)))
            passed += _POINTERS[(len(one) - 1).bit_length()](*one), sizes.buffer_info()[0]
        elif type(one) is array:
            passed.append(one.buffer_info()[0])
        else:
            passed.append(one if type(one) is int else addressof(c_char.from_buffer(one)))
    if (result := LIBRARY.functions[loop,](*passed)) < 0:
        raise Malformed
    return result
