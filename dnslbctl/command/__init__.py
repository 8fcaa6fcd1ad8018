"""Runs the commands: sends their requests and prints the results."""
