"""Reads targets files, in the format of Prometheus file-based service discovery."""
