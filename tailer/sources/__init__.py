"""Readers for the log, Kafka topics and files, which all implement ``PartitionSource``."""
