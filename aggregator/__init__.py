"""The aggregator tier: plans SQL, sends fragments to the leaves and combines their results."""
