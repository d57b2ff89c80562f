"""The gRPC service ``Json``: appends, queries and subscriptions for clients without Arrow."""
