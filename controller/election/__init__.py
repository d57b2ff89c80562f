"""Leader election among controllers, and the catalog that they share in S3 or etcd.

The leader record is one small value in the store. It identifies both the leader and the newest
version of the catalog. The record changes only by compare-and-swap. A former leader therefore can't
commit anything, even if its clock is wrong.
"""
