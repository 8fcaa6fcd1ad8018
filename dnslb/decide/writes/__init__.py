"""Schedules the planned writes, and follows each one until the name servers return it."""
