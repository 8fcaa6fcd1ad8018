"""Parses command lines, files and single values, without knowing what the settings mean."""
