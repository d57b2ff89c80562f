"""What a loop may call to reach Python's objects and memory, if it holds the interpreter's lock.

No other thread runs meanwhile, so a loop can read the entries of a cache where they are. The
compiler replaces each function by machine code. The bodies here let tests run loops as Python.
"""

import ctypes
from functools import partial
from typing import Any, Final

import numpy as np

IMPORTS: Final = (
    *("PyLong_FromNativeBytes", "PyDict_GetItem", "PyTuple_GetItem", "Py_DecRef"),
    *("PyBytes_AsString", "PyBytes_Size", "PyOS_double_to_string", "PyMem_Free"),
)
"""The functions of CPython's stable interface that the machine code calls."""
IMPORT_PREFIX: Final = "imported_"
FLOAT_BYTES_MAX: Final = 32
_WORD: Final = (1 << 64) - 1


def words_at(address: int) -> Any:
    """The int64 values from an address on."""
    return ctypes.cast(int(address), ctypes.POINTER(ctypes.c_int64))


def bytes_at(address: int, size: int) -> Any:
    """The bytes from an address on. Only Python checks their ``size``."""
    return np.frombuffer((ctypes.c_uint8 * int(size)).from_address(int(address)), np.uint8)


def entry_of(entries: int, high: int, low: int, spare: int) -> tuple[int, int]:
    """The address and size of the bytes under a key of two words; the size is -1 without an entry.

    ``entries`` is the ``id()`` of a dict whose values are tuples that begin with bytes. ``spare``
    is the address of two words that may be overwritten.
    """
    found = ctypes.cast(int(entries), ctypes.py_object).value.get(key_of(high, low))
    if found is None:
        return 0, -1
    return ctypes.cast(found[0], ctypes.c_void_p).value or 0, len(found[0])


def key_of(high: int, low: int) -> int:
    """The key under which :func:`entry_of` looks."""
    return int(high) << 64 | int(low) & _WORD


def write_float(value: float, address: int) -> int:
    """Writes the ``repr()`` of a number, which has at most FLOAT_BYTES_MAX. Returns its size."""
    text = repr(float(value)).encode()
    ctypes.memmove(int(address), text, len(text))
    return len(text)


def implement() -> None:
    """Tells numba how to compile the functions above."""
    import numba
    from numba.extending import intrinsic, overload

    word, real = numba.int64, numba.float64
    signatures = {
        "PyLong_FromNativeBytes": word(word, word, numba.int32),
        "Py_DecRef": numba.void(word),
        "PyMem_Free": numba.void(word),
        "PyBytes_AsString": word(word),
        "PyBytes_Size": word(word),
        "PyOS_double_to_string": word(real, numba.int8, numba.int32, numba.int32, word),
    }
    new_key, dict_item, tuple_item, release, data_of, size_of, float_text, free = (
        numba.types.ExternalFunction(IMPORT_PREFIX + name, signatures.get(name, word(word, word)))
        for name in IMPORTS
    )

    def pointer_to(element: Any) -> Any:
        def typed(_context: Any, address: Any) -> Any:
            def generate(context: Any, builder: Any, signature: Any, arguments: Any) -> Any:
                return builder.inttoptr(arguments[0], context.get_value_type(signature.return_type))

            return numba.types.CPointer(element)(word), generate

        return intrinsic(typed)

    as_words, as_bytes = pointer_to(word), pointer_to(numba.uint8)
    little_endian, as_repr, with_point = 1, ord("r"), 2

    def compiled_entry_of(entries, high, low, spare):  # type: ignore[no-untyped-def]
        words = as_words(spare)
        words[0], words[1] = low, high
        key = new_key(spare, 16, little_endian)
        found = dict_item(entries, key) if key else 0
        release(key)
        data = tuple_item(found, 0) if found else 0
        return (data_of(data), size_of(data)) if data else (np.int64(0), np.int64(-1))

    def compiled_write_float(value, address):  # type: ignore[no-untyped-def]
        made, size = float_text(value, as_repr, 0, with_point, 0), 0
        while made and as_bytes(made)[size]:
            as_bytes(address)[size] = as_bytes(made)[size]
            size += 1
        free(made)
        return size

    register: Any = partial(overload, strict=False)
    register(words_at)(lambda address: lambda address: as_words(address))
    register(bytes_at)(lambda address, size: lambda address, size: as_bytes(address))
    register(entry_of)(lambda entries, high, low, spare: compiled_entry_of)
    register(write_float)(lambda value, address: compiled_write_float)
