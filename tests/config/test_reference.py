"""The reference and the help match the flag table. Run this module to regenerate the reference.

python -m tests.config.test_reference
"""

import re
import tomllib
from pathlib import Path

from dnslb.config.config import FLAGS, FLAGS_BY_NAME
from dnslb.config.help_page_format import format_option
from dnslb.config.reference import (
    DISCOVER_ROWS,
    ENDPOINT_ROWS,
    LB_ROWS,
    POOL_ROWS,
    flag_sections,
    help_lines,
)
from dnslb.config.syntax.errors import ProblemCollector
from dnslb.config.syntax.toml import FromFile, TomlDocument
from dnslb.config.tables.loadbalancers import LoadBalancerReader
from dnslb.config.tables.server_expansion import ServerExpander
from dnslb.config.tables.server_groups import ServerGroups
from dnslb.config.tables.table_keys import GUARD_KEYS
from dnslb.model.state.decision_settings import GuardSettings
from tests.config.reference_tables import (
    render_flag_tables,
    render_key_table,
)

REPO_ROOT = Path(__file__).resolve().parents[2]
REFERENCE_PAGE = REPO_ROOT / "docs" / "reference" / "configuration.md"


def regenerate_tables(text: str) -> str:
    """Return ``text`` with the part between its markers regenerated."""
    tables_by_marker = {
        "flags": render_flag_tables(),
        "endpoint": render_key_table(ENDPOINT_ROWS),
        "load balancer": render_key_table(LB_ROWS),
        "discover": render_key_table(DISCOVER_ROWS),
        "pool": render_key_table(POOL_ROWS),
    }
    for marker, table in tables_by_marker.items():
        section_pattern = re.compile(
            rf"(<!-- {marker}\b.*?-->\n).*?(<!-- end of {marker} -->)", re.DOTALL
        )
        (match,) = section_pattern.finditer(text)
        text = f"{text[: match.start()]}{match[1]}\n{table}\n{match[2]}{text[match.end() :]}"
    return text


def test_reference_matches_the_flag_table() -> None:
    text = REFERENCE_PAGE.read_text()
    assert text == regenerate_tables(text), "run python -m tests.config.test_reference"


def test_rendering_restores_an_edited_reference_table() -> None:
    text = REFERENCE_PAGE.read_text()
    assert text != text.replace("| `--port N` |", "| `--ports N` |")
    assert regenerate_tables(text.replace("| `--port N` |", "| `--ports N` |")) == text


def test_every_flag_appears_in_exactly_one_section() -> None:
    listed_flags = [flag.name for _, flags in flag_sections() for flag in flags]
    assert sorted(listed_flags) == sorted(FLAGS_BY_NAME)


def test_the_help_fits_a_terminal_and_names_every_flag() -> None:
    lines = help_lines()
    assert max(map(len, lines)) <= 80
    for flag in FLAGS:
        assert f"  {format_option(flag)}" in lines


def test_the_help_splits_no_flag_and_calls_no_requirement_a_default() -> None:
    lines = help_lines()
    assert not [line for line in lines if re.search(r"\w-$", line)]
    text = " ".join(line.strip() for line in lines)
    assert "(required with raft)" in text
    assert "default: required" not in text


def test_all_publicly_promised_flags_exist() -> None:
    """Users and scripts rely on these names. Further flags are allowed."""
    promised_flags = """
        election instance-id lb agent provider owner-id etcd etcd-api etcd-interval-monitoring
        etcd-ca etcd-crt etcd-key etcd-user etcd-password zone-sync-interval-upload
        zone-sync-interval-download listen port control-socket control-group state-dir
        raft-address raft-listen raft-dir raft-bootstrap raft-new-epoch raft-profile raft-ca
        raft-crt raft-key raft-insecure k8s-kubeconfig k8s-lock-name k8s-lock-namespace
        k8s-lease-duration k8s-renew-deadline k8s-retry-period healthd-listen healthd-ca
        healthd-crt healthd-key report-max-age autodns-username autodns-password autodns-context
        autodns-url bind-server bind-key-file bind-ownership file-dir file-reload-command
        file-shared octodns-class adopt-existing drift verify-servers verify-timeout dry-run debug
        json-logging dump-http cfg
    """
    assert set(promised_flags.split()) <= set(FLAGS_BY_NAME)


def toml_example() -> dict[str, object]:
    example, *_ = re.findall(r"```toml\n(.*?)```", REFERENCE_PAGE.read_text(), re.DOTALL)
    return tomllib.loads(example)


def test_the_example_defines_a_primary_and_a_standby() -> None:
    example = toml_example()
    collector = ProblemCollector()
    reader = LoadBalancerReader(collector, servers=ServerExpander(ServerGroups(), collector))
    reader.add_table(example["lb"], FromFile(TomlDocument("", "", example), ("lb",)))
    collector.raise_if_errors()
    (www_lb,) = (lb for lb in reader.loadbalancers if lb.name == "www.example.org")
    assert [(e.address, e.priority, e.site) for e in www_lb.endpoints] == [
        ("192.0.2.1", 0, "fra"),
        ("192.0.2.2", 1, "ams"),
    ]


def test_the_guard_keys_are_documented_with_their_defaults() -> None:
    guard = GuardSettings()
    text = " ".join(REFERENCE_PAGE.read_text().split())
    assert set(GUARD_KEYS) == {"max-withdraw-total", "window"}
    assert f'`max-withdraw-total` (`"{guard.max_withdraw_total:.0%}"`)' in text
    assert f"`window` ({guard.window_s:g} s)" in text


if __name__ == "__main__":
    REFERENCE_PAGE.write_text(regenerate_tables(REFERENCE_PAGE.read_text()))
