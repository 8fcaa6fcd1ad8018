"""Decides when each monitor is checked, and turns the results into this agent's votes.

Read `vote` (what a result means), `probe` (the timing of one monitor's checks) and `schedule`
(how each event affects them), in that order. For auto-detected checks, continue with
`request_budget`, `address` and `sample`. The other modules are the parts of `CheckScheduler`.

No I/O. Times are passed in as arguments, on the monotonic clock.
"""
