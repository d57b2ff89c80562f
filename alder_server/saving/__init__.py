"""Keeps object storage complete, so that it alone can restore a server.

- `owner`: the controller's claim to the store.
- `saver`: the rounds of saving, and erasures.
- `point_writer`, `contents`, `newest_checkpoints`: restore points, and what goes into them.
- `composing`: puts the points of one time together, for a restore.
- `forgetting`: removes a server that is gone for good.
"""
