"""The roles and default lifetimes of the certificates that ``dnslb pki`` issues."""

from typing import Literal, get_args

Role = Literal["member", "operator", "viewer", "agent"]
ROLES: tuple[Role, ...] = get_args(Role)
CA_DAYS = 3650
CERT_DAYS = 825
"""Default lifetime of a certificate: the longest that all TLS clients accept for a server."""
