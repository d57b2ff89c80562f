"""Which texts are times, and which moment they are."""

from datetime import UTC, datetime, timedelta, timezone
from email.utils import format_datetime

import pyarrow as pa
import pytest
import volume
from hypothesis import given, settings
from hypothesis import strategies as st

from tailer.decode.engine import Engine
from tailer.rows.text_times import times_in_texts

ENGINE = Engine()
MOMENT = datetime(2024, 5, 20, 10, 11, 8, tzinfo=UTC)
SECOND = 1_716_199_868
FORMS = {
    "2024-05-20T10:11:08Z": 0,
    "2024-05-20 12:11:08.5+02:00": 0.5,
    "1716199868": 0,
    "1716199868.633": 0.633,
    "1.716199868e9": 0,
    "1716199868633": 0.633,
    "1716199868633123": 0.633123,
    "1716199868633123456": 0.633123,
    "20240520T101108Z": 0,
    "20240520T121108.25+0200": 0.25,
    "20240520101108": 0,
    "20240520": -36_668,
    "2024-05-20T10": -668,
    "2024-05": -1_678_268,
    "2024-05-20T10:11:08,123Z": 0.123,
    "2024-05-20 10:11:08,123": 0.123,
    " 2024-05-20T10:11:08Z ": 0,
    "2024-05-20T12:11:08+02:00[Europe/Berlin]": 0,
    "2024-05-20 10:11:08 +0000 UTC": 0,
    "Mon, 20 May 2024 10:11:08 GMT": 0,
    "Mon, 20 May 2024 12:11:08 +0200 (CEST)": 0,
    "20 may 24 06:11:08 edt": 0,
    "Monday, 20-May-24 10:11:08 GMT": 0,
    "Mon May 20 10:11:08 2024": 0,
    "Mon May 20 10:11:08 +0000 2024": 0,
    "20/May/2024:12:11:08 +0200": 0,
}
NO_TIMES = [
    "", "soon", "é", "nan", "inf", "infinity", "epoch", "1e99", "99999999999999999999", "24-05-20",
    "05/06/2024", "2024-13-01", "20241301", "Mon, 20 Foo 2024 10:11:08 GMT", "12:30",
    "20 May 2024 10:11:08 XYZ", "20240520X101108Z", "2024-05-20T10:11:08[Europe/Berlin]", "x" * 999,
]  # fmt: skip


def test_common_time_formats_are_parsed_regardless_of_other_rows() -> None:
    texts = [*FORMS, *NO_TIMES, None]
    expected = [round((SECOND + later) * 1e6) for later in FORMS.values()]
    expected += [None] * (len(NO_TIMES) + 1)
    assert times_in_texts(pa.array(texts), ENGINE).to_pylist() == expected
    alone = [times_in_texts(pa.array([text], pa.string()), ENGINE)[0].as_py() for text in texts]
    assert alone == expected


def test_characters_beyond_ascii_do_not_shift_the_following_rows() -> None:
    texts = [f"2024-05-20T12:11:0{second}+02:00[Europe/Zürich]" for second in (8, 9)]
    texts += ["٢٠٢٤-05-20T10:11:08Z", "١٧١٦١٩٩٨٦٨"] * 2
    found = times_in_texts(pa.array(texts), ENGINE).to_pylist()
    assert found == [SECOND * 10**6, (SECOND + 1) * 10**6, None, None, None, None]


def test_numbers_are_not_times_when_epochs_are_disabled() -> None:
    found = times_in_texts(pa.array(["1716199868", "1.5", "2024-05"]), ENGINE, with_epochs=False)
    assert found.to_pylist() == [None, None, 1_714_521_600_000_000]


WRITERS = {
    "compact": lambda moment: moment.strftime("%Y%m%dT%H%M%S%z"),
    "comma": lambda moment: moment.isoformat().replace(".", ","),
    "mail": format_datetime,
    "c": lambda moment: moment.astimezone(UTC).strftime("%a %b %d %H:%M:%S %Y"),
    "epoch": lambda moment: str(int(moment.timestamp())),
}


@pytest.mark.parametrize("form", WRITERS)
@settings(max_examples=volume.cases(20), deadline=None, derandomize=True)
@given(
    moments=st.lists(
        st.datetimes(datetime(1975, 1, 1), datetime(2199, 1, 1)).map(
            lambda t: t.replace(microsecond=0)
        ),
        min_size=1,
        max_size=9,
    ),
    minutes=st.integers(-14 * 60, 14 * 60),
)
def test_formatted_times_are_parsed_back(form: str, moments: list[datetime], minutes: int) -> None:
    zoned = [moment.replace(tzinfo=timezone(timedelta(minutes=minutes))) for moment in moments]
    texts = [WRITERS[form](moment) for moment in zoned]
    expected = [int(moment.timestamp()) * 1_000_000 for moment in zoned]
    assert times_in_texts(pa.array(texts), ENGINE).to_pylist() == expected


@settings(max_examples=volume.cases(60), deadline=None, derandomize=True)
@given(st.lists(st.text(st.sampled_from("0129-+:.,TZ aGMn/e[]"), max_size=24), max_size=8))
def test_each_text_is_parsed_independently(texts: list[str]) -> None:
    together = times_in_texts(pa.array(texts, pa.string()), ENGINE).to_pylist()
    alone = [times_in_texts(pa.array([text]), ENGINE)[0].as_py() for text in texts]
    assert together == alone
