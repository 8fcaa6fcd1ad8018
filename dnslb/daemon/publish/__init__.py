"""Executes the controller's provider calls, and checks the lease before each write."""
