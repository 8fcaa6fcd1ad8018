"""The provider that reads and writes records through the operator's command."""
