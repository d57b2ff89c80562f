"""Calls the loops that read stored pages and indexes."""

from array import array
from collections.abc import Callable, Iterable
from ctypes import addressof, c_char
from typing import Any, Final

from numpy import ndarray

from leaf.compiled.library import LIBRARY

_ZERO: Final = array("q", [0])


class Malformed(Exception):
    """The loops can't read some blocks. The caller reads them in numpy, which reports damage."""


def integers(values: Iterable[int] | bytes) -> array[int]:
    """An array of int64, which is much cheaper to make and to pass than one of numpy."""
    return array("q", values)


def zeros(count: int) -> array[int]:
    """An array of int64 for a loop's results."""
    return _ZERO * count


def run(loop: Callable[..., int], *arguments: Any) -> int:
    """Runs a loop without the interpreter's lock. Raises Malformed.

    Arrays must be contiguous and of the loop's types, and those other than numpy's must not be
    empty.
    """
    passed: list[object] = []
    for one in arguments:
        if type(one) is array:
            passed.append(one.buffer_info()[0])
        elif type(one) is ndarray and not (one.size and one.flags.writeable):
            passed.append(one.ctypes.data)
        else:
            passed.append(one if type(one) is int else addressof(c_char.from_buffer(one)))
    if (result := LIBRARY.functions[loop,](*passed)) < 0:
        raise Malformed
    return result
