"""Decides which variant of its request a check sends, and what the response then means."""
