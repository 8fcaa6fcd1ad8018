"""Reads the names that teams declare, and decides which of them are admitted."""
