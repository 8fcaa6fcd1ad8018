"""What the leader knows about steered names: their answers, their records and their past.

`dnslb.daemon.alerters.steering_watch` combines these into a state and alerts. Nothing here writes
to DNS.
"""
