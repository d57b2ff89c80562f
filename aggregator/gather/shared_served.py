"""Shares the served positions among the processes of one aggregator node.

The processes may read different replicas. Each therefore records what a query has read before the
client sees it, and looks at the others' records before it chooses a cut (invariant I8).
"""

from collections import defaultdict
from collections.abc import Mapping

from aggregator.gather.served import Served
from alder.common_errors import unavailable
from alder_common.processes.shared_journal import SharedJournal

ServedJournal = SharedJournal[Mapping[int, Served]]


class SharedServed(defaultdict[int, Served]):
    """The served positions of all processes, by collection id. They never decrease."""

    def __init__(self, journal: ServedJournal) -> None:
        super().__init__()
        self._journal = journal

    def __getitem__(self, key: int) -> Served:
        self._journal.read(self._take)
        return self.get(key) or Served()

    def __setitem__(self, key: int, served: Served) -> None:
        before = self.get(key) or Served()
        known = before.cuts
        cuts = {slots: cut for slots, cut in served.cuts.items() if known.get(slots) != cut}
        if not cuts and before.front == served.front:
            return

        def summary() -> Mapping[int, Served]:
            return {**self, key: _merged(self.get(key) or Served(), served)}

        news = {key: Served(cuts, served.front)}
        try:
            self._journal.append(news, self._take, summary)
        except OSError as error:
            raise unavailable(
                f"the aggregator can't write to its temporary directory ({error}); free up space"
            ) from error
        self._take(news)

    def _take(self, news: Mapping[int, Served]) -> None:
        for key, served in news.items():
            super().__setitem__(key, _merged(self.get(key) or Served(), served))


def _merged(one: Served, other: Served) -> Served:
    cuts = dict(one.cuts)
    for slots, cut in other.cuts.items():
        cuts[slots] = cuts[slots].merged(cut) if slots in cuts else cut
    return Served(cuts, one.front.merged(other.front))
