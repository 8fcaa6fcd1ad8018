"""Records the controller's inputs and decisions, and reads them for history queries and replay."""
