"""Adjustments for individual octoDNS providers."""
