"""SUBSCRIBE: a query's result, followed by its changes from one cut to the next."""
