"""Who belongs to a cluster, who owns which partition, and the jobs that move replicas."""
