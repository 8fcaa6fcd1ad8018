"""Links alerts to their root causes, and groups them into incidents. No I/O."""
