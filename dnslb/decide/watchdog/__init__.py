"""Checks the failover guarantee from its outcome (`safety.md`, "The guarantee").

The watchdog compares the agents' votes with the published records. It ignores what was selected
and planned, so that it also catches bugs in those stages. For the same reason, it reads the votes
as they were cast, before any wait for the anchors.

    failover_watchdog   decides when to scan, which names, and whether this instance reports
    evidence            what one scan knows about one name, from `dns_view` and `cast_health`
    timers              how long each condition of a name has lasted, and when that is too long
    withdrawal_timers   the same for each failed address, with one `withdrawal_deadline` each
    rollout             whether unknown health only means that other members lack the checks
    rules               which `BlockedFailover` follows from the timers
    leadership          whether a leader has lasted, and how long the waits for leaders took
    failure_recorder    stores the timers as `timer_rows`, so that a restart continues them

`dnslb.decide.status.alerts.failover` words each finding as a critical `failover-blocked` alert, and
`dnslb.incidents.tracker` decides which instance sends it.
"""
