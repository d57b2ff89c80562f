"""The worker processes of a leaf."""

import os
import signal

import pytest

from leaf.node.worker_pools import merge_pool


@pytest.mark.slow
def test_a_merge_worker_leaves_a_stop_signal_to_its_leaf() -> None:
    with merge_pool() as pool:
        worker = pool.submit(os.getpid).result()
        # The worker may have inherited a mask that blocks the signal.
        pool.submit(signal.pthread_sigmask, signal.SIG_UNBLOCK, [signal.SIGTERM]).result()
        pool.submit(signal.raise_signal, signal.SIGTERM).result()
        assert pool.submit(os.getpid).result() == worker
