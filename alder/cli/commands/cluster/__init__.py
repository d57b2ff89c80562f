"""Commands that show replica placement, and move, split and merge shards."""
