"""Bootstraps a cluster, and adds and removes its members."""
