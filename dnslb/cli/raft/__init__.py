"""``dnslb raft``: recovers or restores a cluster while its members are stopped."""
