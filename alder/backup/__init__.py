"""Checkpoints of running nodes, and backups made of them.

A node takes a checkpoint and hands it out in chunks that are named by their SHA-256
(`checkpoints`). The command copies the chunks that its store lacks and then writes a manifest
(`create`), so a node never learns where the store is. `plan` chooses what to restore, and
`transfer` makes files of chunks again, whether these come from a store or from a node.
"""
