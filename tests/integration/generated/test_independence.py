"""A row's result never depends on another row.

Each field has values of one type for the tenant `a`. Another tenant adds odd values to a copy of
the collection. Every function must give `a` the same results in both, unless it fails in the first.
"""

import json
import random
import re
from datetime import date
from decimal import Decimal

import pytest
import volume
from awkward import FLOATS, HUGE, IDS, TEXTS
from listening_server import listening
from typed_expressions import expressions, is_same

from alder.client import Error
from alder.conversion.documents import TypedDocument
from alder_server.serve.standalone import StandaloneSettings
from leaf.settings import LeafSettings

EDGES = [sign * (2**bits + step) for bits in (31, 32) for step in (-1, 0) for sign in (1, -1)]
OWN = {
    "small": [0, 1, 2, 7, 42, -3],
    "edges": [*EDGES, 1_700_000_000_000, 2**53 - 1],
    "wide": IDS,
    "huge": [*HUGE[:4], 10**37 + 1],
    "floats": [0.25, 1.5, 42.0, -3.0, 7.125],
    "words": ["ann", "Bob", "", "a b"],
    "numerals": ["9", "10", "1.10", "1.9", "042", *TEXTS[:2]],
    "days": ["2024-01-31", "2024-02-29", "2026-03-01"],
    "dates": [date(2024, 1, 31), date(2024, 2, 29), date(2026, 3, 1)],
    "prices": [*map(Decimal, ["0.10", "0.20", "19.99", "-3.00"])],
}
ODD = {
    "float": [1.5, FLOATS[0]],
    "integer": [2],
    "huge": [2**64 + 1, 10**38 - 1],
    "longest": [2**127 + 1],
    "word": ["timeout"],
    "numeral": ["12"],
    "decimal": [Decimal("0.1234")],
    "boolean": [True],
    "list": [[1, 2]],
    "object": [{"a": 1}],
}
ROWS = 8
EXCEPTIONS = {
    r".*_longest": r".*(DATE|TIMESTAMP) '.*|\{0\} - \{0\}",
    # Interpolation and these results have the type of the whole column.
    r"(floats|prices)_.*": r"greatest|\(CASE|quantile_cont",
    r"(wide|huge|days|dates)_.*": r"mad\(",
    # These take their argument in several ways, so they are refused for mixed values.
    r".*_.*": r"equi_width_bins",
    r".*_object": r"(list|array)_extract",
}
"""By field, the expressions that docs/query/values.md and docs/reference/coercion.md exempt."""


def sent(document):
    types = {
        name: "date" if isinstance(one, date) else f"decimal(9,{-one.as_tuple().exponent})"
        for name, one in document.items()
        if isinstance(one, date | Decimal)
    }
    texts = (
        f'"{name}":{one if isinstance(one, Decimal) else json.dumps(one, default=str)}'
        for name, one in document.items()
    )
    return TypedDocument(f"{{{','.join(texts)}}}", json.dumps(types))


@pytest.fixture(scope="module", params=["live", "sealed"])
def admin(request, tmp_path_factory):
    leaf = LeafSettings(seal_rows=4 if request.param == "sealed" else 1000, seal_age_s=3600.0)
    folder, settings = tmp_path_factory.mktemp("independence"), StandaloneSettings(leaf=leaf)
    with listening(folder, settings=settings, http=False) as server, server.connect() as made:
        for name, is_odd in (("clean", False), ("polluted", True)):
            made.execute(f"CREATE TABLE {name}")
            for number in range(ROWS + 2 * is_odd):
                row = {
                    f"{own}_{odd}": (values if number < ROWS else others)[
                        number % len(values if number < ROWS else others)
                    ]
                    for own, values in OWN.items()
                    for odd, others in ODD.items()
                }
                tenant = "a" if number < ROWS else "b"
                token = made.append(name, [sent({"id": number, "tenant": tenant, **row})])
            made.execute(f"SELECT count(*) FROM {name}", min_positions=token)
        yield made


def without_zeros(results):
    if isinstance(results, list):
        return [*map(without_zeros, results)]
    return re.sub(r"(\.\d+?)0+\b", r"\1", results) if isinstance(results, str) else results


def differences(admin, cases):
    """Yields what differs for pairs of a field and a template."""
    for field, template in cases:
        if any(re.fullmatch(a, field) and re.match(b, template) for a, b in EXCEPTIONS.items()):
            continue
        sql = f"SELECT {template.format(field)} FROM {{}} WHERE tenant = 'a' ORDER BY id"
        try:
            expected = [one for (one,) in admin.execute(sql.replace("{} W", "clean W"))]
        except Error:
            continue
        try:
            found = [one for (one,) in admin.execute(sql.replace("{} W", "polluted W"))]
        except Error as error:
            found = error
        if field.startswith("prices"):  # The text of a decimal may gain or lose trailing zeros.
            expected, found = map(without_zeros, (expected, found))
        if not is_same(expected, found):
            yield f"{template.format(field)}: {expected!s:.150} became {found!s:.150}"


@pytest.mark.parametrize("own", OWN)
def test_rows_of_another_tenant_change_no_result(admin, own):
    rng = random.Random(own)
    usual, calls = expressions(own)
    pairs = [(f"{own}_{odd}", one) for odd in ODD for one in usual]
    cases = pairs if volume.IS_LONG else rng.sample(pairs, 30)
    chosen = calls if volume.IS_LONG else rng.sample(calls, 20)
    cases += [
        (f"{own}_{odd}", one) for one in chosen for odd in rng.sample([*ODD], volume.size(1, 3))
    ]
    assert not (found := [*differences(admin, cases)]), "\n".join(found)
