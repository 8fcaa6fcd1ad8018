"""The console's Textual widgets."""
