"""Limits withdrawals when the health data may be wrong: at startup and in mass failures."""
