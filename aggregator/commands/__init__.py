"""Commands, which are the statements other than SELECT. Each module parses and runs some."""
