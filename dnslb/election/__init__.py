"""Leader election (which instance may write DNS) and durable storage of the leader's state."""
