"""``dnslbctl raft``, which accepts raftadmin's commands."""
