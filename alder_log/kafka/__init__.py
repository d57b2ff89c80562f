"""The log stored in Kafka, where it survives the loss of a controller.

One Kafka message holds a whole block of records. The log's offsets therefore differ from Kafka's
offsets: the log's offsets count records and have no gaps.

The leading controller writes each group of blocks in one Kafka transaction. The same transaction
updates the state topic, a compacted topic that holds the end offsets of partitions and the progress
of producers. All controllers share one transactional id, so Kafka fences every controller except
the one that opened the log last.
"""
