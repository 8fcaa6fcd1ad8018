"""Stores incidents, and sends notifications and heartbeats."""
