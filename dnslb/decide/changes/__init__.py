"""Compares the selected addresses with DNS, and decides which differences are written now."""
