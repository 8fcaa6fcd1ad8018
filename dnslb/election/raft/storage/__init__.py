"""The replicated state and its database, with backup and recovery."""
