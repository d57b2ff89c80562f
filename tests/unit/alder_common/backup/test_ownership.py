"""Of the copies of a directory, at most one goes on writing, whatever happens to its requests."""

import random
import shutil
from contextlib import suppress

import pytest

from alder.errors import AlderError
from alder.v1.storage_pb2 import OwnerRecord
from alder_common.backup.ownership import Note, NotOwner, Ownership
from alder_common.backup.point_choice import SILENT_US, server_at
from alder_common.backup.points import DROPPED, Point, outdated
from alder_common.backup.store import BackupStore

HOUR_S = 3_600


def owner(tmp_path, name, store=None):
    return Ownership(store or BackupStore(str(tmp_path / "store")), tmp_path / name, "", "advice")


def clone(tmp_path, source, name):
    """As on another machine, where the original can't be seen."""
    shutil.copytree(tmp_path / source, tmp_path / name)
    Note.read(tmp_path / name)._replace(directory=str(tmp_path / name)).write(tmp_path / name)


def test_a_clone_that_comes_between_read_and_write_wins(tmp_path):
    owner(tmp_path, "a").advance("1")
    clone(tmp_path, "a", "b")
    once = [owner(tmp_path, "b")]
    with pytest.raises(NotOwner, match="behind its store"):
        owner(tmp_path, "a").advance("1", lambda _: once and once.pop().advance("1"))
    owner(tmp_path, "b").advance("1")


@pytest.mark.parametrize("obeys_conditions", [True, False])
@pytest.mark.parametrize("seed", range(3))
def test_lost_and_delayed_writes_never_lock_the_owner_out(tmp_path, seed, obeys_conditions):
    chance, store, delayed = random.Random(seed), BackupStore(str(tmp_path / "store")), []
    swap = store.objects.swap

    def send(key, before, data):
        return swap(key, before, data) if obeys_conditions else not store.objects.put(key, data)

    def faulty(*request):
        if delayed and chance.random() < 0.3:
            send(*delayed.pop(0))
        if (fault := chance.randrange(4)) == 0:
            delayed.append(request)
        is_stored = fault and send(*request)
        if fault < 2:
            raise OSError("the connection broke")
        return is_stored

    store.objects.swap = faulty
    for _ in range(40):
        with suppress(OSError):
            owner(tmp_path, "a", store).advance("1")
    owner(tmp_path, "a").advance("1")


def test_a_store_can_move_but_an_empty_one_gets_no_record(tmp_path):
    owner(tmp_path, "a").advance("1")
    (tmp_path / "store").rename(tmp_path / "moved")
    with pytest.raises(AlderError, match="still mounted") as raised:
        owner(tmp_path, "a").advance("1")
    assert not isinstance(raised.value, NotOwner)
    assert not (tmp_path / "store").exists()
    owner(tmp_path, "a", BackupStore(str(tmp_path / "moved"))).advance("1")
    with pytest.raises(NotOwner, match="belongs to the store"):
        owner(tmp_path, "a").advance("1")


@pytest.mark.parametrize(
    ("lives", "at", "expected"),
    [
        ({"a": (0, 10), "b": (11, 20)}, None, "b"),
        ({"a": (0, 10), "b": (11, 20)}, 5, "a"),
        ({"a": (0, 20), "test": (5, 8)}, None, "a"),
        ({"a": (0, 20), "test": (5, 20)}, None, "a"),
        ({"a": (0, 20), "test": (5, 8), "b": (21, 30)}, None, "b"),
        ({"a": (0, 10), "test or successor": (5, 20)}, None, None),
        ({"a": (0, 10), "test or successor": (5, 20)}, 7, "a"),
    ],
)
def test_a_restore_takes_the_successor_and_never_guesses(lives, at, expected):
    servers = {
        name: OwnerRecord(created_us=begin * SILENT_US, written_us=end * SILENT_US)
        for name, (begin, end) in lives.items()
    }
    if expected:
        assert server_at(servers, at and at * SILENT_US, "") == expected
    else:
        with pytest.raises(AlderError, match="side by side"):
            server_at(servers, None, "")


def test_a_look_at_an_earlier_state_is_not_taken_for_the_successor():
    look = OwnerRecord(created_us=3, written_us=4, went_back=True)
    assert server_at({"look": look}, None, "") == "look"
    with pytest.raises(AlderError, match="restored to an earlier state"):
        server_at({"a": OwnerRecord(created_us=1, written_us=2), "look": look}, None, "")


@pytest.mark.parametrize("seed", range(5))
def test_points_cover_the_grace_period_and_are_few(seed):
    chance, grace_s, kept, every = random.Random(seed), 24 * HOUR_S, [], []
    now_s, definition = 0, 0
    for number in range(3_000):
        now_s += chance.choice([30] * 200 + [5 * HOUR_S])
        definition += chance.random() < 0.003
        every.append(Point("s", "t", number, now_s * 10**6, str(definition), now_s))
        kept.append(every[-1])
        old = outdated(kept, now_s - grace_s)
        kept = [one for one in kept if one not in old]
    assert len(kept) <= 24 + 3 + 2 * definition
    for wanted in (one for one in every if one.written_s >= now_s - grace_s):
        before = max(one for one in kept if one <= wanted)
        assert before.definition == wanted.definition
        assert wanted.written_s - before.written_s < HOUR_S
    kept.append(Point("s", "t", 3_000, now_s * 10**6, DROPPED, now_s))
    assert kept[-2] not in outdated(kept, now_s - 1)
    assert outdated(kept, now_s) == kept
