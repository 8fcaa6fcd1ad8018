"""The tables of the five panes: each column with its heading, width and cell. No I/O.

Untrusted text is escaped, and every status symbol is accompanied by a word.
"""
