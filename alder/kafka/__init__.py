"""Clients of Kafka brokers, for topics that are sources and for those that keep the log."""
