"""Leader election among controllers, and the catalog that they share in S3 or etcd.

One small value in the store, the leader record, names both the leader and the newest version of the
catalog. The record changes only by compare-and-swap, so a leader that has been replaced can commit
nothing, even if its clock is wrong.
"""
