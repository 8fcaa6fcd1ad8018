"""``dnslb demo``: runs real daemons in a local sandbox, and injects scripted failures."""
