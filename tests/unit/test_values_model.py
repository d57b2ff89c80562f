"""The reference model of type coercion reproduces the examples of the documented rule."""

from datetime import datetime

import pytest
from values import (
    Quoted,
    as_number,
    as_text,
    as_time,
    average,
    compare,
    compare_values,
    distinct,
    extreme,
    in_order,
    kinds,
    median,
    total,
)

MORNING = datetime(2026, 3, 1, 8)
MS = [12, 12.5, 250, 250.0, "timeout"]


@pytest.mark.parametrize(
    ("text", "number"),
    [
        *[("12", 12), ("30.45", 30.45), ("-3", -3), ("+5", 5), ("1e3", 1000), (" 7 ", 7)],
        *[("08001", 8001), (".5", 0.5), ("5.", 5), ("9007199254740993", 9007199254740993)],
        *[(text, None) for text in ("", " ", ".", "nan", "inf", "1e999", "0x1F", "1_000", "12 ms")],
    ],
)
def test_a_string_that_parses_as_a_finite_number_is_that_number(text: str, number: object) -> None:
    assert as_number(text) == number


def test_a_value_that_is_not_a_number_is_null_in_a_numeric_context() -> None:
    assert [as_number(one) for one in (True, None, [1], {"a": 1}, MORNING)] == [None] * 5
    assert as_number(True, frozenset({"boolean"})) == 1


def test_a_value_coerced_to_text_is_its_written_form() -> None:
    values = [12, 12.5, 250.0, "ann", True, [1, "a"], {"a": {"b": 1}}, None]
    texts = ["12", "12.5", "250.0", "ann", "true", '[1,"a"]', '{"a":{"b":1}}', None]
    assert [as_text(value) for value in values] == texts


@pytest.mark.parametrize(
    "text",
    [
        *["2026-03-01T08:00:00Z", "2026-03-01 08:00:00", "2026-03-01T08", "2026-03-01 08:00"],
        *["2026-03-01T10:00:00+02:00", "2026-03-01T03:00-05", "2026-03-01 13:30:00.000+0530"],
    ],
)
def test_every_format_of_a_time_is_that_time_in_utc(text: str) -> None:
    assert as_time(text) == MORNING
    assert compare("=", text, Quoted("2026-03-01 08:00:00")) is True


def test_a_value_that_is_not_a_time_is_null_in_a_time_context() -> None:
    others = ["2026", "20260301", "2026-02-30", "2026-03-01T25", "2026-03-01Z", "08:00", "ann", 12]
    assert [as_time(other) for other in others] == [None] * len(others)
    assert as_time("2026-03-01") == datetime(2026, 3, 1)


def test_a_numeric_literal_coerces_values_to_numbers() -> None:
    assert [compare(">", value, 100) for value in MS] == [False, False, True, True, None]
    assert [compare("=", value, 250) for value in MS] == [False, False, True, True, None]
    assert compare(">", "30.45", 1) is True
    assert compare("=", 9007199254740993, 9007199254740992.0) is False


def test_a_string_literal_takes_the_type_of_the_value() -> None:
    assert [compare("=", value, Quoted("timeout")) for value in MS] == [False] * 4 + [True]
    assert [compare("=", value, Quoted("250")) for value in MS] == [False, False, True, True, False]
    assert compare("=", 80010, Quoted("80010")) is True
    assert compare("=", "08001", Quoted("8001")) is False
    assert compare(">=", "2026-03-01T12:00:00Z", Quoted("2026-03-01T10")) is True
    assert compare("<", "2026-03-01T23:30:00-02:00", Quoted("2026-03-02")) is False


def test_columns_compare_as_numbers_where_one_value_is_a_number() -> None:
    number, mixed = frozenset({"number"}), frozenset({"number", "text"})
    assert compare_values("=", "12.0", 12, mixed, number) is True
    assert compare_values("=", "12.0", 12, mixed, mixed) is True
    assert compare_values("<", 9, 10, mixed, mixed) is True
    assert compare_values("=", "ann", 10, mixed, number) is None


def test_numbers_come_first_in_either_direction() -> None:
    values = ["b", None, 2, "10", True, "a"]
    assert in_order(values) == [(0, 2), (0, 10), (1, "a"), (1, "b"), (2, (3, True)), (3, 0)]
    assert in_order(values, descending=True)[:3] == [(0, 10), (0, 2), (1, "b")]
    assert in_order(["9", "10"], kinds(["9", "10"])) == [(1, "10"), (1, "9")]


def test_aggregates_use_the_values_that_can_be_coerced() -> None:
    assert total(MS) == 524.5
    assert total([0.4, 0.4, "0", "30.45"]) == pytest.approx(31.25)
    assert average([1, "2", "ann"]) == 1.5
    assert median([1, "2", "ann", 40]) == 2
    assert [total(["ann"]), average([]), extreme(max, [None])] == [None] * 3
    assert (extreme(min, MS), extreme(max, MS)) == (12, 250)
    assert extreme(max, ["ann", "bob", True]) == "bob"
    assert distinct([12, 12.0, "12", None, True, 1]) == 4
    assert distinct([2**53, 2**53 + 1, 1.5]) == 3
