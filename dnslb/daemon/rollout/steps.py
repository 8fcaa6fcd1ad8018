"""The steps of a rollout, and the results that members send each other."""

from collections.abc import Awaitable, Callable
from typing import Literal

import msgspec

type Step = Literal["lead", "prepare", "compare", "apply", "discard"]


class StepRequest(msgspec.Struct, frozen=True):
    """A request that a member take one step. Repeating it only asks for the result again."""

    rollout_id: str
    step: Step
    is_check: bool = False
    """With "lead": whether to stop before anything is applied."""
    skips_unreachable: bool = False
    """With "lead": whether to continue without the members that do not respond."""


class StepResult(msgspec.Struct, frozen=True):
    """The result of a step."""

    ok: bool
    lines: tuple[str, ...] = ()
    """The errors, or else the warnings. For "lead", the whole reply to the operator."""
    digest: str = ""
    """After "prepare", the `Config.digest` of the held configuration."""
    changes: str = ""
    """After "prepare", what the held configuration changes on this member."""
    is_current: bool = False
    """After "prepare", whether the member already runs with ``digest``."""
    other_digests: dict[str, str] = {}
    """After "prepare", a digest of each setting that should match but is not in ``digest``."""
    parts: dict[str, dict[str, str]] = {}
    """After "compare", the `digest_parts` of the held configuration."""


type TakeStep = Callable[[str, StepRequest], Awaitable[StepResult]]
"""Has a member, possibly this one, take a step. Raises `CommandRefused` without a response."""
