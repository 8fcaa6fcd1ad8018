"""The built-in agent, which schedules and runs health checks."""
