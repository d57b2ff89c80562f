"""The commands that need the server's code. They join the `alder` command."""
