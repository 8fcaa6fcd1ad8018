"""Builds and connects the parts of an instance, which `dnslb.daemon.instance` runs."""
