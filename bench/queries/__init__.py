"""The SQL of the benchmark queries."""
