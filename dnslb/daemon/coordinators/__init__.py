"""Adapts each election mode (single instance, Kubernetes, Raft) to one interface."""
