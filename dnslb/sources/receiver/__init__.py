"""Receives reports from standalone agents over HTTPS."""
