"""Colours, styles, and the output to the terminal."""
