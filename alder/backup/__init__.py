"""Checkpoints of running nodes, and backups made from them.

A node takes a checkpoint and serves it in chunks that are named by their SHA-256 (`checkpoints`).
The backup command copies the chunks that the backup store lacks and then writes a manifest
(`create`). `plan` chooses what to restore, and `transfer` reassembles files from chunks.

Leaves upload regular checkpoints of shards to the same kind of store (`shard_checkpoints`), and
remove old ones (`pruning`, `claims`). Between leaves, checkpoints are streamed (`pieces`).
"""
