"""Commands that show where replicas are, and move, split and merge them."""
