"""Parsing of file options, and the errors for invalid ones."""

import pytest

from alder.catalog.read_options import ReadOptions
from alder.errors import AlderError, Reason


def test_strings_are_parsed_to_options() -> None:
    assert ReadOptions.parse({}) == ReadOptions()
    texts = {
        "format": "csv",
        "encoding": "Latin1",
        "delimiter": "tab",
        "header": "no",
        "skip": "2",
        "decimal": "comma",
        "thousands": ".",
        "dates": "day-first",
        "types": "zip:text,a:b:number",
        "sheet": "2026",
    }
    assert ReadOptions.parse(texts) == ReadOptions(
        "csv", "iso8859-1", "\t", False, 2, ",", ".", "day-first",
        {"zip": "text", "a:b": "number"}, "2026",
    )  # fmt: skip
    assert ReadOptions.parse({"thousands": "none"}).thousands == ""
    assert ReadOptions.parse({"dates": "%d.%m.%y"}).dates == "%d.%m.%y"


@pytest.mark.parametrize(
    ("name", "text", "said"),
    [
        ("delimeter", ";", "no option 'delimeter' for files; valid options are format, encoding"),
        ("format", "doc", "format=doc is not known; use one of csv"),
        ("encoding", "utf8000", "encoding=utf8000 is not known; use a name like utf-8"),
        ("delimiter", "::", "delimiter=:: is not valid"),
        ("delimiter", "a", "delimiter=a is not valid"),
        ("delimiter", "", "delimiter= is not valid"),
        ("header", "maybe", "header=maybe is not known; use one of yes"),
        ("skip", "-1", "skip=-1 is not a number of lines"),
        ("decimal", ";", "decimal=; is not known; use one of comma point"),
        (
            "dates",
            "german",
            "dates=german is wrong: the format has no day or no month; use day-first",
        ),
        ("types", "zip", "types=zip is wrong at 'zip'; write column:type"),
        ("types", "zip:text,n:int", "is wrong at 'n:int'"),
    ],
)
def test_invalid_options_are_rejected_with_the_valid_form(name: str, text: str, said: str) -> None:
    with pytest.raises(AlderError) as wrong:
        ReadOptions.parse({name: text})
    assert wrong.value.reason is Reason.INVALID_ARGUMENT
    assert said in wrong.value.message


def test_decimal_and_thousands_separators_must_differ() -> None:
    with pytest.raises(AlderError, match="same character"):
        ReadOptions.parse({"decimal": ",", "thousands": "comma"})


@pytest.mark.parametrize("options", [{"encoding": "a\0"}, {"skip": "9" * 5_000}])
def test_values_that_python_refuses_to_convert_are_invalid(options: dict[str, str]) -> None:
    with pytest.raises(AlderError, match=f"{min(options)}="):
        ReadOptions.parse(options)
