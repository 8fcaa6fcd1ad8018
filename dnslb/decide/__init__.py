"""Makes all DNS decisions, without I/O and without reading a clock.

`controller` passes each event through the stages: `health`, `selection`, `changes` (limited by
`guard`) and `writes`. `watchdog` then checks their outcome, and `status` presents it. `zones` and
`state` are the stages' memory, and `commands` handles operators' commands. `coordination` holds
what spans the stages: the lease, the settings in effect and the pending commands.
"""
