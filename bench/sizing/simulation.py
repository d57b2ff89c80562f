"""Simulates the modelled cluster with queues and random times for calls, batches and moves."""

import heapq
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from aggregator.protection.hedge_budget import PERCENTILE, HedgeSettings
from bench.sizing import formulas
from bench.sizing.formulas import Assumed, Costs

Times = NDArray[np.float64]
BATCHES: Final = 100
"""The number of batches simulated per partition."""


@dataclass(frozen=True, slots=True)
class Simulation:
    """A cluster simulation. The same seed gives the same results."""

    costs: Costs
    assumed: Assumed
    rng: np.random.Generator

    def queries_s(self, levels: tuple[int, ...], hedged: bool, queries: int) -> Times:
        """The latencies of queries that run one after the other. Only leaves stall."""
        shape = queries, *reversed(levels)
        work_s = formulas.work_s(self.costs, self.assumed)
        spares_s = self._work_s(work_s, shape) if hedged else None
        round_s = self._round_s(self._work_s(work_s, shape), spares_s)
        while round_s.ndim > 1:
            round_s = self._round_s(round_s, None)
        return self.costs.query_s + round_s

    def events_per_s(self, leaves: int) -> float:
        """The ingest rate, if a partition reads a batch only after all leaves accepted the last."""
        assumed = self.assumed
        tailer_s, leaf_s = formulas.batch_s(self.costs, assumed, leaves)
        tailers = leaves // assumed.leaves_per_tailer
        tailer_free_s, leaf_free_s = [0.0] * tailers, np.zeros(leaves)
        due = sorted([(0.0, one, False) for one in range(tailers)] * assumed.partitions_per_tailer)
        done, batches, now_s = 0, BATCHES * len(due), 0.0
        while done < batches:
            now_s, tailer, decoded = heapq.heappop(due)
            if decoded:
                leaf_free_s = np.maximum(leaf_free_s, now_s) + leaf_s * self._factors((leaves,))
                next_s = (leaf_free_s + self._stalls_s((leaves,))).max() + assumed.round_trip_s
                done += 1
            else:
                next_s = max(tailer_free_s[tailer], now_s) + tailer_s * self._factors((1,))[0]
                tailer_free_s[tailer] = next_s
            heapq.heappush(due, (next_s, tailer, not decoded))
        return float(batches * assumed.batch_events / leaf_free_s.max())

    def rebalance_s(self, leaves: int, added: int, at_once: int) -> float:
        """The time to rebalance, if each leaf sends or receives one replica at a time."""
        moves = formulas.moves(self.assumed, leaves, added)
        copies_s = formulas.copy_s(self.costs, self.assumed) * self._factors((moves,))
        free_s, places_s = [0.0] * (leaves + added), [0.0] * at_once
        for number, copy_s in enumerate(copies_s):
            source, target = number % leaves, leaves + number % added
            end_s = max(places_s[0], free_s[source], free_s[target]) + copy_s + self.assumed.move_s
            free_s[source] = free_s[target] = end_s
            heapq.heapreplace(places_s, end_s)
        return float(max(free_s))

    def _round_s(self, works_s: Times, spares_s: Times | None) -> Times:
        """The time for an aggregator to send the last axis's calls and read their responses."""
        calls, half_s = works_s.shape[-1], self.costs.aggregator_call_s / 2
        sent_s = half_s * np.arange(1, calls + 1)
        latencies_s = works_s + self.assumed.round_trip_s
        hedges = 0
        if spares_s is not None:
            # The aggregator sees a response only after it has read the earlier ones.
            seen_s = np.maximum(latencies_s, calls * half_s)
            delay_s = max(np.quantile(seen_s, PERCENTILE), HedgeSettings().after_s_min)
            hedges = (latencies_s > delay_s).sum(-1)
            latencies_s = np.minimum(latencies_s, delay_s + spares_s + self.assumed.round_trip_s)
        readable_s = np.maximum(np.sort(sent_s + latencies_s), sent_s[-1])
        return (readable_s + sent_s[::-1]).max(-1) + hedges * half_s

    def _work_s(self, mean_s: float, shape: tuple[int, ...]) -> Times:
        return mean_s * self._factors(shape) + self._stalls_s(shape)

    def _stalls_s(self, shape: tuple[int, ...]) -> Times:
        return self.assumed.stall_s * (self.rng.random(shape) < self.assumed.stall_share)

    def _factors(self, shape: tuple[int, ...]) -> Times:
        """Draws log-normal factors with a mean of 1."""
        return self.rng.lognormal(-(self.assumed.spread**2) / 2, self.assumed.spread, shape)
