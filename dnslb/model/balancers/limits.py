"""The limits that all names share."""

ENDPOINTS_MAX = 20_000
GO_HEALTHD_BODY_BYTES_MAX = 1_000_000
"""The largest POST body that the Go healthd accepts: about 12,000 endpoints."""
ETCD_ENDPOINTS_MAX = GO_HEALTHD_BODY_BYTES_MAX // 92
"""How many statuses of 92 bytes fit into a report to the Go healthd. Their list then fits etcd."""
STATE_BYTES_MAX = 1024 * 1024
"""The API server's limit on the total size of a ConfigMap's values."""
