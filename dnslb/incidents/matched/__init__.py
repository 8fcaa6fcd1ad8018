"""What the receivers with ``match`` learn of incidents: only the parts about their own names."""
