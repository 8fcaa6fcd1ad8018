"""Reads the tables of the configuration file, such as load balancers and ``[notify]``."""
