"""Turns alerts into incidents, and sends notifications and heartbeats."""
