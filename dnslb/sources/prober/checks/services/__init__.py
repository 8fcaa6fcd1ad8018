"""The checks that speak the protocol of a service, such as Redis or SMTP."""
