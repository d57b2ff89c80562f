"""The several processes of `alder serve`, a leaf or an aggregator: supervision and shared state."""
