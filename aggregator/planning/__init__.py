"""The query planner: decides what the leaves run, and what is left for the aggregator."""
