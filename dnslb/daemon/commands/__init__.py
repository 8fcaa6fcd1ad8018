"""Runs operators' commands, and waits for their effect on DNS."""
