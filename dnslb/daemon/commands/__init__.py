"""Runs operators' commands, and waits for their effect on DNS.

`submit` passes a command to the controller, and `outcome` describes the result. `safe_to_stop`
judges a drain, and `clear_verdict` a clear. Both use `routes` to find what the server serves,
and wait for the checks that `unchecked` follows after a clear.
"""
