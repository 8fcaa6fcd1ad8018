"""Operating system services: systemd, logging, files, subprocesses and resource limits."""
