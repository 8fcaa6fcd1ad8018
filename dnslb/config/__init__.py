"""Declares the settings, and loads them from flags, environment variables and files."""
