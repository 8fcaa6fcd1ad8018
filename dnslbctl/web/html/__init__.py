"""Renders the pages with htpy, which escapes all text, after `sanitize` has made it printable."""
