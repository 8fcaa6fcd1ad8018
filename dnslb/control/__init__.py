"""Serves the state of the daemon to operators and programs, and accepts their commands."""
