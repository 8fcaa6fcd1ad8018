"""Advice on checks of a database that see less than the operator may expect."""

POSTGRES_POOLER_ADVICE = (
    "a connection pooler such as PgBouncer handles the login on PostgreSQL's behalf, "
    "so the address can stay in DNS while PostgreSQL is down. To detect that, use an exec "
    "check that logs in and runs a query, or Patroni's API; docs/guides/recipes.md shows both"
)
"""What ``dnslb init`` and ``dnslb check`` print about a ``postgres`` check of a pooler."""
MYSQL_LOGIN_ADVICE = (
    "if the check has no account, create one without password or privileges: CREATE USER "
    "dnslb@'AGENT_ADDRESS'. If it has one, the server may require TLS, which only an exec check "
    "can use; see the example in docs/guides/recipes.md"
)
"""The advice for a refused MySQL login. MariaDB returns the same error for both causes."""
