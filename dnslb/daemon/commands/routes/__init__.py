"""Finds the records that lead clients to a server, and whether their names work without it.

`affected_records` follows the addresses that a command selects, and `machine_routes` adds the
server's other addresses and the CNAMEs that lead to it. To compare the server with the others,
`server_comparison` uses the agents' votes, and `cname_site_checks` the leader's own checks.
"""
