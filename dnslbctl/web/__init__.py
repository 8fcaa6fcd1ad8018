"""`dnslbctl web`: a read-only page for operators, and a public status page for customers.

One process follows one watch stream, and renders the whole page every few seconds. Visitors get
those bytes, so no request of theirs reaches the daemon. Only this command loads htpy and waitress.
"""
