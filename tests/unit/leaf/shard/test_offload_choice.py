"""Which segment moves to object storage next."""

from leaf.format.keyspace import SegmentEntry
from leaf.settings import LeafSettings
from leaf.shard.merge_policy import MergePolicy
from leaf.shard.offload_choice import LocalSegment, next_offload

MB = 1 << 20


def moved(sizes, limit_mb, other_mb=0, history=()):
    """The positions of the segments that move, in order. ``sizes`` are MiB, the oldest first."""
    left = [
        LocalSegment(0, SegmentEntry(at, size * 10_000, size * MB), (0, at), at in history)
        for at, size in enumerate(sizes)
    ]
    order, settings = [], LeafSettings(disk_bytes=limit_mb * MB, young_segments=8)
    while chosen := next_offload(left, other_mb * MB, limit_mb * MB, settings):
        left.remove(chosen)
        order.append(chosen.entry.segment)
    return order


def test_with_enough_disk_only_finished_segments_move():
    assert moved([100] * 16, 10**6) == []
    assert moved([400, 100, 400, *[100] * 8], 10**6) == [0, 2]
    assert moved([100] * 18, 10**6) == [0, 1]


def test_a_full_disk_moves_history_and_then_the_oldest_large_segments():
    assert moved([5, 60, 60, 60, 60, 5], 300, history={3}) == [3, 1]
    assert moved([5, 60, 60, 60, 60, 5], 300, other_mb=100) == [1, 2, 3]
    assert moved([6, 6, 6], 96, other_mb=500) == [0, 1]


def test_the_newest_rows_stay_however_much_other_data_there_is():
    assert moved([60, 60, 60, 5], 256, other_mb=500) == [0, 1]
    assert moved([5, 5, 60], 256, other_mb=500) == [0, 1]
    assert moved([5, 5, 5], 256, other_mb=500, history={2}) == [2]


def test_the_newest_segment_fits_beside_much_other_data():
    size = MergePolicy.on_disk(LeafSettings(disk_bytes=256 * MB)).bytes_max // MB
    assert moved([size] * 3, 256, other_mb=180) == [0, 1]
    assert moved([5, size * 5 // 4 + 1, 5], 256) == [1]


def test_the_newest_rows_stay_if_their_merge_came_out_larger_than_its_inputs():
    size = MergePolicy.on_disk(LeafSettings(disk_bytes=256 * MB)).bytes_max // MB
    assert moved([size + 1], 256) == []
    assert moved([size, size + 1], 256, other_mb=180) == [0]
