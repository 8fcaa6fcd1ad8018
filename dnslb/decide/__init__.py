"""Makes all DNS decisions, without I/O and without reading a clock.

`controller` passes each event through the stages: `health`, `selection`, `changes` (limited by
`guard`) and `writes`. `zones` and `state` are their memory, and `status` presents the result.
"""
