"""Leader election with a Kubernetes Lease, and state storage in a ConfigMap."""
