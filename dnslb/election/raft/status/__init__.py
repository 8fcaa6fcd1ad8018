"""Reports the state of the Raft cluster to the operator: connectivity, members and alerts.

This is informational only: no lease, vote or log entry depends on it. Start at `cluster_status`.
"""
