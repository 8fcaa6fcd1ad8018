"""Names from targets files, and how the leader reports names, in simulated time."""

import errno
import json
import os
from itertools import count
from unittest.mock import Mock

import pytest
import trio

from dnslb.discovery.file_sd.declarations import DeclarationParser
from dnslb.discovery.file_sd.target_file import TargetFile
from dnslb.discovery.file_sd.targets import FileText, read_targets
from dnslb.discovery.leader_alerts import LINGER_S
from dnslb.discovery.names import capacity as name_capacity, reader as name_reader, source_objects
from dnslb.discovery.names.alerts import REFUSAL_ALERTS_MAX, refusal_problems
from dnslb.discovery.names.host_trackers import HostTrackers
from dnslb.discovery.refusal import Refusal
from dnslb.model.balancers.discovered_names import Discovered, Tombstone
from dnslb.model.state.decision_settings import Settings
from dnslb.net.clock import Clock
from dnslb.net.kubernetes.kubeconfig_choice import KubeconfigSelector
from tests.doubles import name_tables
from tests.doubles.name_leader import NameDiscoveryHarness
from tests.doubles.name_tables import DOMAIN, FRA_SOURCE, make_name_table, stored_declarations

IP_A, IP_B = "192.0.2.1", "192.0.2.2"


class NamesFile:
    def __init__(self, path):
        self.path, self._mtimes = path, count(1)

    def write(self, *groups, text=None):
        self.path.write_text(json.dumps(groups) if text is None else text)
        os.utime(self.path, (0, next(self._mtimes)))

    async def change(self, *groups, text=None):
        self.write(*groups, text=text)
        await trio.sleep(3)


def target_group(label, *hosts, **labels):
    targets = [host if "://" in host else f"{host}:80" for host in hosts]
    return {"targets": targets, "labels": {"name": f"{label}.{DOMAIN}", **labels}}


@pytest.fixture
def names_file(tmp_path, monkeypatch):
    async def run_inline(_file, func):
        await trio.lowlevel.checkpoint()
        return func()

    # Simulated time would pass while a thread reads.
    monkeypatch.setattr(TargetFile, "_run_in_thread", run_inline)
    monkeypatch.setattr(name_tables, "FILE", str(tmp_path / "names.json"))
    return NamesFile(tmp_path / "names.json")


def make_leader(names_file, **limits):
    return NameDiscoveryHarness([make_name_table(str(names_file.path), **limits)])


async def test_only_changed_names_are_reported_and_an_empty_list_undeclares_all(
    autojump_clock, names_file
):
    names_file.write(
        target_group("web", IP_A), target_group("WEB", IP_B), target_group("api", IP_A)
    )
    async with make_leader(names_file).run_as_leader() as leader:
        await leader.discovery.wait_for_sources()
        assert leader.addresses_by_label == {"web": [IP_A, IP_B], "api": [IP_A]}
        await names_file.change(target_group("web"), target_group("api", IP_B))
        assert [list(report.declarations) for report in leader.reports[1:]] == [[f"api.{DOMAIN}"]]
        await names_file.change()
        assert (leader.addresses_by_label, leader.alert_texts()) == ({}, [])


async def test_added_name_leaves_the_usable_ones_unexamined_and_the_others_as_they_were(
    autojump_clock, names_file, monkeypatch
):
    groups = [
        target_group("web", IP_A),
        target_group("resolved", "lb.example."),
        target_group("unusable", "[::]"),
    ]
    names_file.write(*groups)
    leader = make_leader(names_file)
    leader.lookup_results_by_host = {"lb.example.": ("192.0.2.3",)}
    async with leader.run_as_leader():
        await leader.discovery.wait_for_sources()
        target_problem = Mock(wraps=source_objects.target_problem)
        monkeypatch.setattr(source_objects, "target_problem", target_problem)
        await names_file.change(target_group("api", IP_B), *groups)
        expected = {"api": [IP_B], "web": [IP_A], "resolved": ["192.0.2.3"]}
        assert leader.addresses_by_label == expected
        assert [" is the unspecified address; " in text for text in leader.alert_texts()] == [True]
        assert IP_A not in {call.args[0].host for call in target_problem.call_args_list}


async def test_host_name_is_still_resolved_after_its_group_was_parsed_to_an_equal_copy(
    autojump_clock, names_file
):
    names_file.write(target_group("web", IP_A), target_group("resolved", "lb.example."))
    leader = make_leader(names_file)
    leader.lookup_results_by_host = {"lb.example.": ("192.0.2.3",)}
    async with leader.run_as_leader():
        await leader.discovery.wait_for_sources()
        # The misspelled label causes a warning, so the source is read again.
        groups = [
            target_group("web", IP_A, prioirty="1"),
            target_group("resolved", "lb.example.", team="shop"),
        ]
        await names_file.change(*groups)
        await names_file.change(*groups, target_group("api", IP_B))
        expected = {"api": [IP_B], "web": [IP_A], "resolved": ["192.0.2.3"]}
        assert leader.addresses_by_label == expected


async def test_file_that_is_rewritten_with_the_same_content_is_used(autojump_clock, names_file):
    names_file.write(target_group("web", IP_A))
    async with make_leader(names_file).run_as_leader() as leader:
        await leader.discovery.wait_for_sources()
        for _ in range(20):
            names_file.write(target_group("web", IP_B))
            await trio.sleep(0.1)
        assert (leader.addresses_by_label, leader.alert_texts()) == ({"web": [IP_B]}, [])


@pytest.mark.slow
async def test_file_whose_content_keeps_changing_raises_a_warning_until_it_is_used(
    autojump_clock, names_file
):
    names_file.write(target_group("web", IP_A))
    async with make_leader(names_file).run_as_leader() as leader:
        await leader.discovery.wait_for_sources()
        for tick in range(110):
            names_file.write(target_group("web", IP_B, generated=str(tick)))
            await trio.sleep(0.1)
            assert tick >= 99 or not leader.alert_texts()
        (alert,) = leader.alert_texts("endpoints-from")
        assert alert.startswith(f"the latest version of {names_file.path} is not in use")
        assert leader.addresses_by_label == {"web": [IP_A]}
        await trio.sleep(2)
        assert (leader.addresses_by_label, leader.alert_texts()) == ({"web": [IP_B]}, [])


@pytest.mark.slow
async def test_nothing_is_admitted_while_nothing_changes(autojump_clock, names_file, monkeypatch):
    names_file.write(target_group("web", IP_A))
    async with make_leader(names_file).run_as_leader() as leader:
        await trio.sleep(5)
        monkeypatch.setattr(
            name_reader.TableAdmission, "admit", lambda *_: pytest.fail("admitted while idle")
        )
        leader.store(Discovered())
        await trio.sleep(100)


@pytest.mark.parametrize("text", ["", '[{"targets": ["192.0.', "{}"])
async def test_unreadable_file_keeps_its_names_and_refusals(autojump_clock, names_file, text):
    names_file.write(target_group("web", IP_A), target_group("*", IP_A))
    async with make_leader(names_file).run_as_leader() as leader:
        await leader.wait_until(lambda: leader.addresses_by_label)
        await names_file.change(text=text)
        assert leader.addresses_by_label == {"web": [IP_A]}
        assert "keeps health-checking the 1 name" in leader.alert_texts("endpoints-from")[0]
        assert "is a wildcard" in leader.alert_texts("declaration-refused")[0]


@pytest.mark.parametrize(
    ("bad_groups", "reason"),
    [
        ([target_group("web", "exec://192.0.2.1:1/bin/true")], "exec checks are allowed only"),
        ([target_group("web", "http://user:secret@192.0.2.1:80/")], "password"),
        ([target_group("web", IP_B, priority="high")], "expected priority"),
        ([target_group("web", IP_B, namespace="a b")], "invalid namespace 'a b'"),
        (
            [target_group("web", IP_B), target_group("web", IP_A, namespace="x")],
            "another namespace label",
        ),
        ([{**target_group("web"), "targets": 5}], "expected a list"),
    ],
)
async def test_bad_group_affects_only_its_name(autojump_clock, names_file, bad_groups, reason):
    names_file.write(target_group("web", IP_A))
    async with make_leader(names_file).run_as_leader() as leader:
        await leader.wait_until(lambda: leader.addresses_by_label)
        await names_file.change(*bad_groups, target_group("api", IP_B))
        assert leader.addresses_by_label == {"web": [IP_A], "api": [IP_B]}
        (alert,) = leader.alert_texts()
        assert alert.startswith(f"a targets file cannot declare web.{DOMAIN}: ")
        assert reason in alert
        assert "secret" not in alert.replace(str(names_file.path), "")


async def test_group_without_a_name_is_reported_and_still_serves_endpoints_from(
    autojump_clock, names_file
):
    names_file.write({"targets": [f"{IP_B}:80"]}, target_group("web", IP_A, namespace="shop"))
    assert [listed_target.target.host for listed_target in read_targets(str(names_file.path))] == [
        IP_B,
        IP_A,
    ]
    async with make_leader(names_file).run_as_leader() as leader:
        await leader.discovery.wait_for_sources()
        assert leader.addresses_by_label == {"web": [IP_A]}
        assert "names.json:1: this group declares no name" in leader.alert_texts()[0]


@pytest.mark.slow
def test_file_may_declare_a_thousand_names_with_two_targets_each(tmp_path):
    names_file = NamesFile(tmp_path / "names.json")
    names_file.write(
        *(target_group(f"n{i}", f"10.0.{i // 250}.{i % 250}", IP_A) for i in range(1000))
    )
    files = [FileText("names.json", names_file.path.read_text())]
    declarations = DeclarationParser().parse("names.json", files, pytest.fail)
    assert [len(declaration.targets) for declaration in declarations] == [2] * 1000


async def test_unstored_name_counts_towards_the_limits_and_is_reported_until_stored(
    autojump_clock, names_file
):
    names_file.write(target_group("web", IP_A))
    leader = make_leader(names_file, names_max=1)
    leader.stores_reports = False
    async with leader.run_as_leader():
        await trio.sleep(3)
        await names_file.change(target_group("api", IP_B), target_group("web", IP_A))
        assert len(leader.reports) > 3
        assert all(report == leader.reports[0] for report in leader.reports)
        assert "reached max-names (1)" in leader.alert_texts()[0]
        await leader.discovery.wait_for_sources()
        assert "could not save them within 10 s" in leader.alert_texts("endpoints-from")[0]
        await names_file.change(target_group("api", IP_B))
        # An early report is stored late, and must not stay.
        leader.stores_reports = True
        leader.store(leader.reports[0])
        await trio.sleep(3)
        assert (leader.addresses_by_label, leader.alert_texts()) == ({"api": [IP_B]}, [])


async def test_slow_lookup_delays_no_other_name_and_a_failed_one_keeps_its_addresses(
    autojump_clock, names_file
):
    names_file.write(target_group("slow", "slow.example."), target_group("web", "lb.example."))
    leader = make_leader(names_file)
    leader.lookup_results_by_host = {"slow.example.": None, "lb.example.": (IP_B, IP_A)}
    async with leader.run_as_leader():
        await leader.wait_until(lambda: leader.addresses_by_label == {"web": [IP_A, IP_B]})
        leader.discovery.set_leading(False)
        leader.lookup_results_by_host["lb.example."] = "timed out"
        leader.discovery.set_leading(True)
        await leader.wait_until(leader.alert_texts)
        (alert,) = leader.alert_texts()
        assert "lb.example timed out; dnslb keeps" in alert
        assert len(leader.reports) == 1


@pytest.mark.slow
@pytest.mark.parametrize("disturbance", ["lapse", "unreadable source"])
async def test_address_that_a_host_name_lost_expires_despite(
    autojump_clock, names_file, disturbance
):
    group = target_group("web", "lb.example.")
    names_file.write(group)
    leader = make_leader(names_file)
    leader.lookup_results_by_host = {"lb.example.": (IP_A, IP_B)}
    async with leader.run_as_leader():
        await leader.wait_until(lambda: leader.addresses_by_label == {"web": [IP_A, IP_B]})
        leader.lookup_results_by_host = {"lb.example.": (IP_B,)}
        for _ in range(15):
            if disturbance == "lapse":
                leader.discovery.set_leading(False)
                await trio.sleep(1)
                leader.discovery.set_leading(True)
            else:
                await names_file.change(text="{")
                await names_file.change(group)
            await trio.sleep(6)
        assert leader.addresses_by_label == {"web": [IP_B]}


async def test_lookups_start_from_what_another_leader_has_stored(autojump_clock, names_file):
    names_file.write(target_group("web", "lb.example."))
    leader = make_leader(names_file)
    leader.lookup_results_by_host = {"lb.example.": (IP_A,)}
    async with leader.run_as_leader():
        await leader.wait_until(lambda: leader.addresses_by_label == {"web": [IP_A]})
        leader.discovery.set_leading(False)
        ((name, (declaration,)),) = leader.stored.declarations.items()
        targets = tuple(target._replace(host=IP_B) for target in declaration.targets)
        leader.store(stored_declarations(name, declaration._replace(targets=targets)))
        leader.lookup_results_by_host = {"lb.example.": "timed out"}
        leader.discovery.set_leading(True)
        await trio.sleep(10)
        assert leader.addresses_by_label == {"web": [IP_B]}


@pytest.mark.parametrize("failing_labels", [("web", "api"), ("web",)])
async def test_address_that_fails_in_every_name_leaves_after_three_responses_without_it(
    autojump_clock, names_file, failing_labels
):
    names_file.write(target_group("web", "lb.example."), target_group("api", "lb.example."))
    leader = make_leader(names_file)
    leader.lookup_results_by_host = {"lb.example.": (IP_A, IP_B)}
    leader.down_addresses_by_name = {f"{label}.{DOMAIN}": {IP_A} for label in failing_labels}
    async with leader.run_as_leader():
        await leader.wait_until(lambda: leader.addresses_by_label.get("web") == [IP_A, IP_B])
        leader.lookup_results_by_host = {"lb.example.": (IP_B,)}
        await trio.sleep(17)
        assert (IP_A in leader.addresses_by_label["web"]) == ("api" not in failing_labels)


async def test_alert_outlasts_a_lapse_of_the_lease(autojump_clock, names_file):
    async with make_leader(names_file).run_as_leader() as leader:
        await leader.wait_until(leader.alert_texts)
        alert_texts = leader.alert_texts()
        for is_leader in (False, True):
            leader.discovery.set_leading(is_leader)
            assert leader.alert_texts() == alert_texts
            await trio.sleep(LINGER_S - 1)
            assert leader.alert_texts() == alert_texts


async def test_only_the_leader_reads_and_a_removed_table_ends_its_alerts(
    autojump_clock, names_file
):
    async with make_leader(names_file).run_as_leader() as leader:
        await leader.wait_until(leader.alert_texts)
        leader.discovery.set_leading(False)
        await names_file.change(target_group("web", IP_A), target_group("*", IP_A))
        await trio.sleep(LINGER_S)
        assert (leader.addresses_by_label, leader.alert_texts()) == ({}, [])
        leader.discovery.set_leading(True)
        await leader.wait_until(lambda: leader.addresses_by_label and leader.alert_texts())
        leader.configure()
        await names_file.change()
        assert (leader.addresses_by_label, leader.alert_texts()) == ({"web": [IP_A]}, [])


def test_many_refusals_of_one_namespace_do_not_hide_those_of_another():
    labels = [*(f"Ingress a/n{i}" for i in range(200)), "Ingress z/web"]
    refusals = [Refusal(FRA_SOURCE, label, "", "\x1b\n" + "x" * 9999, False) for label in labels]
    *texts, overflow_text = (problem.sentence for problem in refusal_problems(refusals).values())
    assert len(texts) == REFUSAL_ALERTS_MAX
    assert any(text.startswith("Ingress z/web ") for text in texts)
    assert all(text.isprintable() and len(text) < 600 for text in texts)
    assert "151 more objects" in overflow_text


async def test_name_beyond_a_shared_limit_is_refused(autojump_clock, names_file, monkeypatch):
    monkeypatch.setattr(name_capacity, "ENDPOINTS_MAX", 2)
    names_file.write(target_group("api", IP_A), target_group("web", IP_A, IP_B))
    async with make_leader(names_file).run_as_leader() as leader:
        await trio.sleep(3)
        assert leader.addresses_by_label == {"api": [IP_A]}
        (alert,) = leader.alert_texts()
        assert "dnslb would have more than 2 endpoints; the declaration is ignored" in alert
        assert "| remove unused names or addresses" in alert
        assert alert.endswith("the most endpoints (1) are used by names without a namespace")


@pytest.mark.parametrize(
    ("address", "reason"),
    [
        ("224.0.0.1", "a multicast address"),
        ("ff02::1", "a multicast address"),
        ("255.255.255.255", "the broadcast address"),
        ("169.254.0.1", "a link-local address"),
        ("fe80::1", "a link-local address"),
        ("::ffff:a9fe:1", "a link-local address"),
        ("::", "the unspecified address"),
        ("127.0.0.53", "a loopback address that the table's networks do not list"),
        ("::1", "a loopback address that the table's networks do not list"),
        ("::ffff:7f00:1", "a loopback address that the table's networks do not list"),
        ("198.51.100.1", "outside the table's networks"),
        ("::ffff:c633:6401", "outside the table's networks"),
    ],
)
async def test_unusable_address_is_neither_checked_nor_published(
    autojump_clock, names_file, address, reason
):
    host = f"[{address}]" if ":" in address else address
    names_file.write(
        target_group("checked", host, address=IP_A),
        target_group("published", IP_A, address=address),
        target_group("resolved", "lb.example."),
        target_group("partly", host, IP_B),
    )
    leader = make_leader(names_file, networks=("192.0.2.0/24", "::/0") * ("networks" in reason))
    leader.lookup_results_by_host = {"lb.example.": (address,)}
    async with leader.run_as_leader():
        await leader.discovery.wait_for_sources()
        assert leader.addresses_by_label == {"partly": [IP_B]}
        alerts = leader.alert_texts()
        assert [f" is {reason}; " in alert for alert in alerts] == [True] * 4
        assert sum("that address is ignored" in alert for alert in alerts) == 1


async def test_name_that_is_added_to_a_json_file_is_reported_at_the_next_poll(
    autojump_clock, names_file
):
    names_file.write(target_group("web", IP_A))
    async with make_leader(names_file).run_as_leader() as leader:
        await trio.sleep(3.1)
        names_file.write(target_group("web", IP_A), target_group("api", IP_B))
        await trio.sleep(0.5)
        assert leader.addresses_by_label == {"web": [IP_A], "api": [IP_B]}


@pytest.mark.parametrize(
    "text", ["", "[]", '[{"targets": ["192.0.', json.dumps([target_group("web", IP_B)])]
)
async def test_intermediate_content_of_a_json_file_has_no_effect(autojump_clock, names_file, text):
    names_file.write(target_group("web", IP_A))
    async with make_leader(names_file).run_as_leader() as leader:
        await trio.sleep(3.9)
        names_file.write(text=text)
        await trio.sleep(0.4)
        assert leader.alert_texts() == []
        await names_file.change(target_group("web", IP_A))
        assert len(leader.reports) == 1


@pytest.mark.parametrize("name", ["names.yaml", "names.json"])
async def test_truncated_yaml_declares_no_name(autojump_clock, names_file, monkeypatch, name):
    names_file = NamesFile(names_file.path.with_name(name))
    monkeypatch.setattr(name_tables, "FILE", str(names_file.path))
    names_file.write()
    async with make_leader(names_file).run_as_leader() as leader:
        await trio.sleep(3.9)
        names_file.write(text=f"- labels: {{name: web.{DOMAIN}}}\n  targets:\n  - {IP_A}:8")
        await trio.sleep(0.9)
        assert leader.addresses_by_label == {}


async def test_file_is_read_again_when_its_permissions_are_fixed(
    autojump_clock, names_file, monkeypatch
):
    def open_without_privileges(*args, **kwargs):
        if not names_file.path.stat().st_mode & 0o400:
            raise PermissionError(errno.EACCES, "Permission denied")
        return open(*args, **kwargs)

    monkeypatch.setattr(
        "dnslb.discovery.file_sd.targets.open", open_without_privileges, raising=False
    )
    names_file.write(target_group("web", IP_A))
    names_file.path.chmod(0)
    async with make_leader(names_file).run_as_leader() as leader:
        await trio.sleep(3)
        assert "Permission denied" in leader.alert_texts()[0]
        names_file.path.chmod(0o644)
        await trio.sleep(3)
        assert (leader.addresses_by_label, leader.alert_texts()) == ({"web": [IP_A]}, [])


def test_object_that_two_tables_refuse_is_reported_once():
    refusal = Refusal(FRA_SOURCE, "Ingress shop/web", "", "it is malformed", False)
    assert refusal_problems([refusal, refusal]) == refusal_problems([refusal])


@pytest.mark.parametrize(("undeclared_label", "is_readable"), [("other", True), ("slow", False)])
async def test_pending_lookup_delays_deletions_only_if_it_may_bring_a_name_back(
    names_file, undeclared_label, is_readable
):
    names_file.write(target_group("slow", "slow.example."))
    settings = Settings((), name_tables=(make_name_table(str(names_file.path)),))
    stored = Discovered(tombstones={f"{undeclared_label}.{DOMAIN}": Tombstone(DOMAIN, 1)})
    resolver = NameDiscoveryHarness([])
    trackers = HostTrackers(lambda: resolver, Clock())
    reader = name_reader.NameReader(Clock(), trackers, KubeconfigSelector(None))
    await reader.read_changes(settings, stored)
    (source,) = reader.watchers
    await source.read_once()
    assert await reader.read_changes(settings, stored) == Discovered()
    assert not reader.has_all_responses
    assert reader.readable_sources == (str(names_file.path),) * is_readable
