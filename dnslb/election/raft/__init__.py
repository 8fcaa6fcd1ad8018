"""Leader election and state replication with Raft: consensus, storage, transport and lease."""
