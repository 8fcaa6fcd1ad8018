"""Fails a server that passes its check with a sign of failure that its peers do not show."""
