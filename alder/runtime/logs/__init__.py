"""What server processes write to standard error, by way of the standard `logging`."""
