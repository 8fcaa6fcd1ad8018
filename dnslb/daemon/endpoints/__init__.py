"""The former paths of what `dnslb.daemon.instance` imports."""
