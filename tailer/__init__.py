"""The tailer reads source partitions, decodes records into columns and pushes them to leaves."""
