"""Errors keep their class and fields when they are pickled for another process."""

import copy
import pickle
from collections.abc import Iterator

import pytest

import alder.client as dbapi
from aggregator.gather.coverage import LeafError
from alder.errors import AlderError, Reason, Unreachable


def subclasses(kind: type) -> Iterator[type]:
    yield kind
    for one in kind.__subclasses__():
        yield from subclasses(one)


@pytest.mark.parametrize("protocol", range(pickle.HIGHEST_PROTOCOL + 1))
def test_pickled_errors_come_back_whole(protocol: int) -> None:
    kinds = set(subclasses(AlderError))
    assert {AlderError, Unreachable, LeafError, dbapi.OperationalError} <= kinds
    for kind in kinds:
        for reason in Reason:
            error = kind.__new__(kind, "the disk is full")
            AlderError.__init__(error, reason, "the disk is full", 2.5, shard="3")
            error.note = "a field of a subclass"
            for again in (pickle.loads(pickle.dumps(error, protocol)), copy.copy(error)):
                assert type(again) is kind
                assert (again.reason, again.message, again.retry_s) == (
                    reason,
                    "the disk is full",
                    2.5,
                )
                assert again.metadata == {"shard": "3"}
                assert (str(again), again.args) == (str(error), error.args)
                assert again.note == "a field of a subclass"
