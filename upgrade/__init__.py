"""Takes the data of every earlier release to today's rules. No other package knows earlier rules.

:mod:`upgrade.steps` has the table of steps. They run wherever stored data is loaded, so the data of
a backup, a bucket or a leaf that was down is migrated in the same way, whenever it turns up:

1. A controller migrates each entry of the catalog before it serves it (:mod:`upgrade.catalog`).
2. A leaf migrates each replica before it opens it (:mod:`upgrade.replicas`).
3. The controller rebuilds the collections in which earlier rules have lost or misread data, if
   their sources still have it (:mod:`upgrade.recovery`).
"""
