"""What `alder status` and `alder doctor` make of a status. No I/O."""
