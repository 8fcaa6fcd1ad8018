"""What members exchange besides Raft messages: commands, queries, reports and alerts."""
