"""Makes all DNS decisions, without I/O and without reading a clock.

`controller` passes each event through the stages: `health`, `selection`, `changes` (limited by
`guard`) and `writes`. `zones` and `state` are their memory, `status` presents the result, and
`commands` handles operators' commands.
"""
