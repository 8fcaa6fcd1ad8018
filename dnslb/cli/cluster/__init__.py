"""``dnslb cluster``: generates the files for a Raft cluster."""
