"""The log stored in Kafka, where it survives the loss of a controller.

A Kafka message holds one block of records, so the log's offsets are not Kafka's: they count records
and have no gaps. The leading controller writes each group of blocks in one transaction, together
with the changed entries of the state topic: the ends of partitions and the progress of producers.
All controllers share one transactional id, so Kafka fences all but the one that opened the log
last.
"""
