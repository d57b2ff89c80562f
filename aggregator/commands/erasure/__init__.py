"""ERASE: finds the records to erase, and hands them to a job of the controller."""
