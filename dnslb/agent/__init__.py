"""The stand-alone health agent, which runs checks for dnslb or healthd and reports the results."""
