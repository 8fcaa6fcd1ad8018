"""The settings that decisions depend on, and the state that is stored."""
