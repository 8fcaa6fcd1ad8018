"""The provider that edits zone files and reloads the name server."""
