"""Reads the reports of the Go program's agents from etcd."""
