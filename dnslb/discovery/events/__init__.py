"""Tells teams about their names, with Kubernetes Events on the objects that declare them."""
