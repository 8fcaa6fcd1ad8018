"""Checks the failover guarantee independently of the planner, and reports what breaks it."""
