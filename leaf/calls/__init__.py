"""The request handlers of a leaf, with one module per kind of request.

A handler waits until its shards are ready, keeps them open, and does the work on a worker thread.
"""
