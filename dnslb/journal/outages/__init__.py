"""Keeps the outages of names and servers for 13 months, long after their journal files expire.

`recordings` turns a journal file's summary into recordings, `month_file` stores those of one
month, and `store` connects the two.
"""
