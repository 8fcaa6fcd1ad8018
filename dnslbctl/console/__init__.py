"""The interactive console, built with Textual."""
