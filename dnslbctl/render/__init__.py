"""Renders control API messages as text, for both the commands and the console. No I/O.

A `*_page` function returns what a command prints. A `*_lines` function returns the console's
details for one item.
"""
