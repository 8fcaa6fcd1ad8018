"""What all commands share: arguments, help, completion and access to a daemon or provider."""
