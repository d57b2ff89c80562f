"""Compares the compiled JSON loops with the reference decoder on seeded batches.

``python json_fuzzing.py MINUTES`` goes on for that long, with bounds checks in the loops.
"""

import struct
import sys
import time
from collections import defaultdict
from functools import cache
from random import Random

import pyarrow as pa

from alder_common.records.sparse_columns import unpack
from leaf.format.document_templates import template_of
from tailer.decode import DecodeLimits, JsonDecoder
from tailer.decode.json import scanner, source

NUMBERS = (
    "0 -0 0.0 -0.0 0e0 1E+2 1.50 1e21 1e20 1e-6 1e-7 0.000001 0.0000001 1e22 1e23 1e308 1e309 "
    "1e400 1e-400 5e-324 2.2250738585072014e-308 2.2250738585072011e-308 1.7976931348623157e308 "
    "1.7976931348623159e308 9007199254740992 9007199254740993 9007199254740993.0 "
    "9007199254740993.00000000000000000001 9223372036854775807 9223372036854775808 "
    "-9223372036854775808 -9223372036854775809 18446744073709551616 100000000000000000000 "
    f"0e99999999999 1e0000000000002 {'9' * 38} 1{'0' * 38} 0.{'0' * 30}1 {'9' * 400}"
).split()
ESCAPES = (
    r"\n \t \b \f \r \/ \\ \" \u0041 \u00e9 \u00E9 \u6771 \ud83d\ude00 \u0000 \u001f \u000a "
    r"\u0022 \u005c \uffff \udbff\udfff \u07ff\u0800"
)
CHARACTERS = [*"a é東😀\x7f\u2028{[]:,", "abcdefg", "1.0", "nan", *ESCAPES.split()]
KEYS = ["a", "b", "c", "A", "", "a.b", r"\u0061", "_id", "é", "12345678", "123456789", r"a\u0000"]
DAMAGE = [
    *(bytes([byte]) for byte in b'{}[]",:\\ \n-+.eE01tfnu\x00\x1f\x80\xbf\xc0\xc2\xe0\xed\xf4\xff'),
    *(
        b"NaN",
        b"-Infinity",
        b"null",
        rb"\ud800",
        rb"\udc00",
        rb"\u12",
        b"\xed\xa0\x80",
        b"\xe0\x9f\xbf",
    ),
    *(b"\xf4\x90\x80\x80", b"\xf0\x8f\xbf\xbf", b"\xef\xbb\xbf", b"[[[[[[", b",]", b",}", b"\x0b"),
]


def number(chance):
    match chance.randrange(7):
        case 0:
            return chance.choice(NUMBERS)
        case 1:
            return repr(struct.unpack("d", chance.randbytes(8))[0])
        case 2:
            return (
                f"{chance.uniform(-1, 1) * 10 ** chance.randint(-9, 22):.{chance.randint(1, 22)}f}"
            )
        case 3:
            return f"{chance.getrandbits(chance.randint(1, 80))}e{chance.randint(-30, 30)}"
        case 4:  # Halfway between two doubles.
            return (
                f"{(chance.getrandbits(52) * 2 + 1 + 2**53) * 5 ** (n := chance.randrange(4))}e-{n}"
            )
        case 5:
            return str(chance.randint(-999, 999) / 8)
    return str(chance.choice((1, -1)) * chance.getrandbits(chance.choice((4, 30, 54, 64, 130))))


def value(chance, keys, spaces, depth, kind=None):
    def joined(parts, brackets):
        gap = chance.choice(spaces)
        return brackets[0] + gap + f"{gap},{chance.choice(spaces)}".join(parts) + gap + brackets[1]

    kind = kind or chance.choice("nnsswlo" if depth else "nsw")
    if kind == "o":
        own = (chance.sample if chance.random() < 0.95 else chance.choices)(
            keys, k=chance.randrange(6)
        )
        gap = chance.choice(spaces)
        return joined(
            [f'"{k}"{gap}:{gap}{value(chance, keys, spaces, depth - 1)}' for k in own], "{}"
        )
    if kind == "l":
        inner = chance.choice([*"nnsw", None])
        parts = [value(chance, keys, spaces, depth - 1, inner) for _ in range(chance.randrange(5))]
        return joined([one if chance.random() < 0.9 else "null" for one in parts], "[]")
    if kind == "s":
        return '"' + "".join(chance.choices(CHARACTERS, k=chance.choice((0, 1, 2, 9)))) + '"'
    return number(chance) if kind == "n" else chance.choice(("true", "false", "null"))


def document(chance, keys):
    spaces = chance.choice(([""], [""], ["", " "], ["", " \t\r\n"]))
    text = (value(chance, keys, spaces, chance.randint(1, 4), "o") + chance.choice(spaces)).encode()
    if chance.random() < 0.02:  # More cells than the scanner expects for so many bytes.
        text = b'{"a":[%b0],"b":%b}' % (b"1," * chance.randrange(2_000), text)
    while chance.random() < 0.25:
        at = chance.randint(0, len(text))
        rest = text[at + chance.randrange(3) :] if chance.random() < 0.9 else b""
        text = text[:at] + chance.choice((b"", *DAMAGE)) + rest
    return text


def case(seed):
    """The arguments of a decoder and of its calls, and a few batches."""
    chance = Random(seed)
    keys = KEYS + [f"k{number}" for number in range(chance.choice((0, 0, 0, 200)))]
    limits = chance.choice((16 << 20, 300)), *(chance.choice((100, 100, n)) for n in (3, 7))
    limits += (chance.choice((4_000, 4_000, 30)),)
    made = {"known_paths": chance.choice(((), ("a", "b.c")))}
    called = {"repairs": chance.random() < 0.5, "packs": chance.random() < 0.5}
    batches = [[document(chance, keys) for _ in range(chance.choice((1, 9, 150)))] for _ in "12"]
    return limits, made, called, [*batches, batches[0], *([one] for one in batches[0][:9])]


def outcome(decoded):
    """Everything that a call returned, with exact texts and floats."""
    decoded.batch.validate(full=True)
    table = unpack(decoded.batch)
    columns = {
        name: (table[name].type, repr(table[name].to_pylist())) for name in table.column_names
    }
    rejected = decoded.rejected.rows.tolist(), decoded.rejected.reasons
    first_seen = [*map(tuple, decoded.first_seen)]
    return decoded.kept.tolist(), rejected, decoded.overflow, first_seen, decoded.repaired, columns


def outcomes(seed, fast_rows_min=1):
    limits, made, called, batches = case(seed)
    decoder = JsonDecoder(DecodeLimits(*limits), fast_rows_min=fast_rows_min, **made)
    return [outcome(decoder.decode(pa.array(one, pa.binary()), **called)) for one in batches]


def check(seed):
    for scanned, parsed in zip(outcomes(seed), outcomes(seed, 1 << 30), strict=True):
        assert scanned == parsed, f"seed {seed}"
    check_templates(seed)


def similar_documents(chance):
    """Documents of which many differ only in their values."""
    spaces = chance.choice(([""], ["", " "]))

    def similar(kinds):
        values = (value(chance, KEYS, spaces, 1, kind) for kind in kinds)
        return ("{" + ",".join(f'"{n}":{one}' for n, one in enumerate(values)) + "}").encode()

    kinds = chance.choices("nslwo", k=chance.randint(1, 2))
    return [*(similar(kinds) for _ in range(300)), *(document(chance, KEYS) for _ in range(30))]


def check_templates(seed):
    """Documents with equal hashes differ only in values that a template writes back exactly."""
    batch = similar_documents(chance := Random(seed))
    decoder = JsonDecoder(DecodeLimits(collection_fields_max=chance.choice((1, 4_000, 4_000))))
    decoded = decoder.decode(pa.array(batch, pa.binary()), templates=True)
    groups = defaultdict(list)
    for row in decoded.templates.nonzero()[0]:
        groups[decoded.templates[row]].append(row)
    for rows in groups.values():
        table, texts = decoded.batch.take(rows), [batch[n].decode() for n in decoded.kept[rows]]
        names = [name for name in table.column_names if table[name][0].is_valid]
        template = template_of(texts[0], {name.partition(":")[2]: [name] for name in names})
        columns = {name: table[name].combine_chunks() for name in names}
        written = template.render(columns, len(rows)).to_pylist()
        # A comma and a space inside a string can mislead the template of a list, but not silently.
        assert written == texts or (written[0] != texts[0] and ", " in texts[0]), f"seed {seed}"


@cache
def _checked_loops():
    import numba
    from numba.extending import register_jitable

    for helper in source.HELPERS:
        register_jitable(boundscheck=True)(helper)
    return {loop: numba.njit(boundscheck=True)(loop) for loop in source.POINTER_TYPES}


def run_with_bounds_checks(loop, arrays, *integers):
    """Replaces ``scanner.run``. An index beyond an array raises IndexError."""
    assert [one.dtype.name for one in arrays] == [*source.POINTER_TYPES[loop][0]]
    return _checked_loops()[loop](
        *[one if one.flags.writeable else one.copy() for one in arrays], *integers
    )


if __name__ == "__main__":
    scanner.run = run_with_bounds_checks
    first = seed = Random().getrandbits(40)
    end_s = time.monotonic() + 60 * float(sys.argv[1])
    while time.monotonic() < end_s:
        check(seed := seed + 1)
    print(f"no difference in {seed - first} cases, from seed {first + 1} on")
