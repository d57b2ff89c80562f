"""The prompt of `alder sql`, and `alder dev`, which opens it on a temporary server."""
