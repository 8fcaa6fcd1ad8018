"""Discovers endpoints and names from DNS, files and Kubernetes, and admits declared names."""
