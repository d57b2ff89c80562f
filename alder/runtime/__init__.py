"""Infrastructure that all processes share: storage, logging, metrics, memory and signals."""
