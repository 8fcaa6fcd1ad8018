"""Sends the instance's activity to the log, the event log and the metrics."""
