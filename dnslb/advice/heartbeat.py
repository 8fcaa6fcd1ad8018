"""The advice for a single instance without a heartbeat."""

NO_HEARTBEAT_NOTE = (
    "if the host of this single instance fails, failover stops and nobody is notified. To be "
    "alerted, set heartbeat in [notify]; see docs/operations/alerting.md"
)
