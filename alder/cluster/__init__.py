"""Cluster membership, ownership of partitions, and the jobs that move replicas."""
