"""A provider's settings class is all that the configuration needs to know about it."""

import inspect

import pytest

from dnslb.config.provider_sections import PROVIDER_TYPES
from dnslb.config.syntax.flag_types import URL, flags_of
from tests.config.loading import MINIMAL_ARGV, ConfigLoader

PROVIDER_FLAGS = [
    (name, flag) for name, section in PROVIDER_TYPES.items() for flag in flags_of(section)
]


def test_every_provider_has_a_builder() -> None:
    assert not [name for name, section in PROVIDER_TYPES.items() if inspect.isabstract(section)]


@pytest.mark.parametrize("name", PROVIDER_TYPES)
def test_flags_documented_as_required_are_enforced(loader: ConfigLoader, name: str) -> None:
    problems = loader.problems(argv=[*MINIMAL_ARGV, "--provider", name, "--owner-id", "x"])
    assert problems == [
        f"--{flag.name}: required with provider {name}"
        for flag in flags_of(PROVIDER_TYPES[name])
        if flag.shown_default == f"required with {name}"
    ]


@pytest.mark.parametrize(
    "flag_name", [flag.name for _, flag in PROVIDER_FLAGS if flag.kind.is_secret]
)
def test_every_secret_flag_is_masked(loader: ConfigLoader, flag_name: str) -> None:
    config = loader.load(argv=[*MINIMAL_ARGV, f"--{flag_name}", "not-a-real-secret"])
    assert [secret.reveal() for secret in config.secrets] == ["not-a-real-secret"]


@pytest.mark.parametrize(
    ("name", "flag_name"), [(n, f.name) for n, f in PROVIDER_FLAGS if f.kind is URL]
)
def test_every_api_url_must_be_encrypted(loader: ConfigLoader, name: str, flag_name: str) -> None:
    problems = loader.problems(
        argv=[*MINIMAL_ARGV, "--provider", name, f"--{flag_name}", "http://192.0.2.1"]
    )
    assert any(p.startswith(f"--{flag_name}: ") and "unencrypted" in p for p in problems)
