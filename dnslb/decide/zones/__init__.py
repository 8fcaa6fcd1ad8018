"""Tracks what is known about each zone, and when its provider may be called."""
