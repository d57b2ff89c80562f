"""The log in Kafka, where it outlives a controller.

A message holds one block of records, so offsets of the log are not Kafka's: they have no gaps, and
count records. The leading controller writes each group of blocks in one transaction, with the
entries of the state topic that change: the ends of partitions, and how far producers have come.
All controllers have one transactional id, so Kafka refuses the writes of all but the last to open.
"""
