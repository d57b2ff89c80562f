"""Checkpoints of running nodes, and backups made of them.

A node takes a checkpoint and hands it out in chunks that are named by their SHA-256
(`checkpoints`). The command copies the chunks that its store lacks and then writes a manifest
(`create`). `plan` chooses what to restore, and `transfer` makes files of chunks again.

Leaves put regular checkpoints of shards into the same kind of store (`shard_checkpoints`), and
remove old ones (`pruning`, `claims`). From leaf to leaf a checkpoint is streamed (`pieces`).
"""
