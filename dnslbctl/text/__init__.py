"""Formats values, tables and styled text, and writes them to the terminal."""
