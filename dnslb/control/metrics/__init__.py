"""Serves Prometheus metrics and the liveness and readiness probes."""
