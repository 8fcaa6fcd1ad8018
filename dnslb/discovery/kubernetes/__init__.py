"""Lists and watches the Kubernetes objects of ``k8s://`` sources."""
