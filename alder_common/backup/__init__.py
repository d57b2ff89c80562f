"""Checkpoints of running nodes, and backups made from them.

A checkpoint is a point-in-time copy of a node's files. The modules are:

- `checkpoints`: a node takes a checkpoint and serves it in chunks, named by their SHA-256.
- `create`: the backup command copies the chunks that the backup store lacks, and then writes a
  manifest that lists all files.
- `plan`, `transfer`: a restore chooses what to restore, and reassembles files from chunks.
- `shard_checkpoints`: leaves periodically upload checkpoints of their shards to the same kind of
  store. These are called regular checkpoints.
- `pruning`, `claims`: leaves remove old regular checkpoints.
- `pins`: replicas protect their segments in object storage from pruning.
- `ownership`: only one copy of a data directory writes to object storage.
- `points`, `point_choice`, `encoding`: restore points, from which that store restores a server.
- `segment_copies`: backups and restores copy such segments to another store.
- `expiry`: the prune command removes old backups.
- `pieces`: a leaf streams a checkpoint directly to another leaf.
"""
