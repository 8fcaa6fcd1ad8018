"""The forms that collect and confirm a command."""
