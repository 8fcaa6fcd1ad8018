"""The Raft algorithm, its log and messages, and the leader's lease. No network I/O."""
