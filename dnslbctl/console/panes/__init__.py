"""The content and size of the panes and the header."""
