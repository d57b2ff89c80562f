"""Sends the changes of a query's result to a topic, a collection or a folder, exactly once."""
