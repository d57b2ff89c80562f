"""The interactive SQL prompt of `alder sql` and `alder dev`."""
