"""Leader election among controllers, and the catalog that they share in S3 or etcd.

One small record names both the leader and the newest catalog. It changes only by compare-and-swap,
so a leader that has been replaced can commit nothing, regardless of its clock.
"""
