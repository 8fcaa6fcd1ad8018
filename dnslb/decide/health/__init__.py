"""Turns the agents' reports into a health state for each monitor and address."""
