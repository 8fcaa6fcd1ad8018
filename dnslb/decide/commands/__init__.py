"""Validates operators' commands, turns them into state changes, and words the responses."""
