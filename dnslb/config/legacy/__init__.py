"""Reads the Go program's configuration files."""
