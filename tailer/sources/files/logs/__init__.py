"""Text logs: detects their format, groups their lines into records, and parses the records."""
