"""The provider that runs an octoDNS provider in a worker process."""
