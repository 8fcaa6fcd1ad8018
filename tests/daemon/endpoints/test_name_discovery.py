"""Names from targets files, and how the leader reports names, in simulated time."""

from __future__ import annotations

import errno
import json
import os
from itertools import count

import pytest
import trio

from dnslb.config.file_sd.targets import read_declarations, read_targets
from dnslb.daemon.endpoints import name_capacity, name_reader
from dnslb.daemon.endpoints.name_alerts import REFUSALS_MAX, refusal_problems
from dnslb.daemon.endpoints.target_file import TargetFile
from dnslb.model.balancers.discovered_names import DECLARED
from dnslb.model.balancers.name_admission import Refusal
from tests.doubles import name_tables
from tests.doubles.name_leader import NameLeader
from tests.doubles.name_tables import DOMAIN, FRA_SOURCE, name_table

A, B = "192.0.2.1", "192.0.2.2"


class File:
    def __init__(self, path):
        self.path, self._times = path, count(1)

    def write(self, *groups, text=None):
        self.path.write_text(json.dumps(groups) if text is None else text)
        os.utime(self.path, (0, next(self._times)))

    async def change(self, *groups, text=None):
        self.write(*groups, text=text)
        await trio.sleep(3)


def target_group(label, *hosts, **labels):
    targets = [host if "://" in host else f"{host}:80" for host in hosts]
    return {"targets": targets, "labels": {"name": f"{label}.{DOMAIN}", **labels}}


@pytest.fixture
def file(tmp_path, monkeypatch):
    async def without_thread(_file, work):
        await trio.lowlevel.checkpoint()
        return work()

    # Simulated time would pass while a thread reads.
    monkeypatch.setattr(TargetFile, "_run_in_thread", without_thread)
    monkeypatch.setattr(name_tables, "FILE", str(tmp_path / "names.json"))
    return File(tmp_path / "names.json")


def leader_of(file, **limits):
    return NameLeader([name_table(str(file.path), **limits)])


async def test_only_changed_names_are_reported_and_an_empty_list_undeclares_all(
    autojump_clock, file
):
    file.write(target_group("web", A), target_group("WEB", B), target_group("api", A))
    async with leader_of(file).run_as_leader() as leader:
        await leader.discovery.wait_for_sources()
        assert leader.names == {"web": [A, B], "api": [A]}
        await file.change(target_group("web"), target_group("api", B))
        assert [list(one) for one in leader.reports[1:]] == [[f"{DECLARED}api.{DOMAIN}"]]
        await file.change()
        assert (leader.names, leader.alerts()) == ({}, [])


async def test_nothing_is_admitted_while_nothing_changes(autojump_clock, file, monkeypatch):
    file.write(target_group("web", A))
    async with leader_of(file).run_as_leader() as leader:
        await trio.sleep(5)
        monkeypatch.setattr(name_reader, "admit", lambda *_: pytest.fail("admitted while idle"))
        leader.store({})
        await trio.sleep(100)


@pytest.mark.parametrize("text", ["", '[{"targets": ["192.0.', "{}"])
async def test_unreadable_file_keeps_its_names_and_refusals(autojump_clock, file, text):
    file.write(target_group("web", A), target_group("*", A))
    async with leader_of(file).run_as_leader() as leader:
        await leader.wait_until(lambda: leader.names)
        await file.change(text=text)
        assert leader.names == {"web": [A]}
        assert "keeps health-checking the 1 name" in leader.alerts("endpoints-from")[0]
        assert "is a wildcard" in leader.alerts("declaration-refused")[0]


@pytest.mark.parametrize(
    ("bad", "reason"),
    [
        ([target_group("web", "exec://192.0.2.1:1/bin/true")], "exec checks are allowed only"),
        ([target_group("web", "http://user:secret@192.0.2.1:80/")], "password"),
        ([target_group("web", B, priority="high")], "expected priority"),
        ([target_group("web", B, namespace="a b")], "invalid namespace 'a b'"),
        (
            [target_group("web", B), target_group("web", A, namespace="x")],
            "another namespace label",
        ),
        ([{**target_group("web"), "targets": 5}], "expected a list"),
    ],
)
async def test_bad_group_affects_only_its_name(autojump_clock, file, bad, reason):
    file.write(target_group("web", A))
    async with leader_of(file).run_as_leader() as leader:
        await leader.wait_until(lambda: leader.names)
        await file.change(*bad, target_group("api", B))
        assert leader.names == {"web": [A], "api": [B]}
        (alert,) = leader.alerts()
        assert alert.startswith(f"a targets file cannot declare web.{DOMAIN}: ")
        assert reason in alert
        assert "secret" not in alert.replace(str(file.path), "")


async def test_group_without_a_name_is_reported_and_still_serves_endpoints_from(
    autojump_clock, file
):
    file.write({"targets": [f"{B}:80"]}, target_group("web", A, namespace="shop"))
    assert [row.target.host for row in read_targets(str(file.path))] == [B, A]
    async with leader_of(file).run_as_leader() as leader:
        await leader.discovery.wait_for_sources()
        assert leader.names == {"web": [A]}
        assert "names.json:1: this group declares no name" in leader.alerts()[0]


def test_file_may_declare_a_thousand_names_with_two_targets_each(tmp_path):
    file = File(tmp_path / "names.json")
    file.write(*(target_group(f"n{i}", f"10.0.{i // 250}.{i % 250}", A) for i in range(1000)))
    declared = read_declarations(str(file.path), pytest.fail)
    assert [len(one.targets) for one in declared] == [2] * 1000


async def test_unstored_name_counts_towards_the_limits_and_is_reported_until_stored(
    autojump_clock, file
):
    file.write(target_group("web", A))
    leader = leader_of(file, names_max=1)
    leader.stores_reports = False
    async with leader.run_as_leader():
        await trio.sleep(3)
        await file.change(target_group("api", B), target_group("web", A))
        assert len(leader.reports) > 3
        assert all(one == leader.reports[0] for one in leader.reports)
        assert "reached max-names (1)" in leader.alerts()[0]
        await leader.discovery.wait_for_sources()
        assert "could not save them within 15 s" in leader.alerts("endpoints-from")[0]
        await file.change(target_group("api", B))
        # An early report is stored late, and must not stay.
        leader.stores_reports = True
        leader.store(leader.reports[0])
        await trio.sleep(3)
        assert (leader.names, leader.alerts()) == ({"api": [B]}, [])


async def test_slow_lookup_delays_no_other_name_and_a_failed_one_keeps_its_addresses(
    autojump_clock, file
):
    file.write(target_group("slow", "slow.example."), target_group("web", "lb.example."))
    leader = leader_of(file)
    leader.hosts = {"slow.example.": None, "lb.example.": (B, A)}
    async with leader.run_as_leader():
        await leader.wait_until(lambda: leader.names == {"web": [A, B]})
        leader.discovery.set_leading(False)
        leader.hosts["lb.example."] = "timed out"
        leader.discovery.set_leading(True)
        await leader.wait_until(leader.alerts)
        (alert,) = leader.alerts()
        assert "lb.example timed out; dnslb keeps" in alert
        assert len(leader.reports) == 1


async def test_only_the_leader_reads_and_a_removed_table_ends_its_alerts(autojump_clock, file):
    async with leader_of(file).run_as_leader() as leader:
        await leader.wait_until(leader.alerts)
        leader.discovery.set_leading(False)
        await file.change(target_group("web", A), target_group("*", A))
        assert (leader.names, leader.alerts()) == ({}, [])
        leader.discovery.set_leading(True)
        await leader.wait_until(lambda: leader.names and leader.alerts())
        leader.configure()
        await file.change()
        assert (leader.names, leader.alerts()) == ({"web": [A]}, [])


def test_many_refusals_of_one_namespace_do_not_hide_those_of_another():
    labels = [*(f"Ingress a/n{i}" for i in range(200)), "Ingress z/web"]
    refusals = [Refusal(FRA_SOURCE, label, "", "\x1b\n" + "x" * 9999, False) for label in labels]
    *texts, rest = (one.sentence for one in refusal_problems(refusals).values())
    assert len(texts) == REFUSALS_MAX
    assert any(text.startswith("Ingress z/web ") for text in texts)
    assert all(text.isprintable() and len(text) < 600 for text in texts)
    assert "151 more objects" in rest


async def test_name_beyond_a_shared_limit_is_refused(autojump_clock, file, monkeypatch):
    monkeypatch.setattr(name_capacity, "ENDPOINTS_MAX", 2)
    file.write(target_group("api", A), target_group("web", A, B))
    async with leader_of(file).run_as_leader() as leader:
        await trio.sleep(3)
        assert leader.names == {"api": [A]}
        (alert,) = leader.alerts()
        assert "dnslb would have more than 2 endpoints; the declaration is ignored" in alert
        assert "| remove unused names or addresses" in alert


async def test_name_that_is_added_to_a_json_file_is_reported_at_the_next_poll(autojump_clock, file):
    file.write(target_group("web", A))
    async with leader_of(file).run_as_leader() as leader:
        await trio.sleep(3.1)
        file.write(target_group("web", A), target_group("api", B))
        await trio.sleep(0.5)
        assert leader.names == {"web": [A], "api": [B]}


@pytest.mark.parametrize(
    "text", ["", "[]", '[{"targets": ["192.0.', json.dumps([target_group("web", B)])]
)
async def test_intermediate_content_of_a_json_file_has_no_effect(autojump_clock, file, text):
    file.write(target_group("web", A))
    async with leader_of(file).run_as_leader() as leader:
        await trio.sleep(3.9)
        file.write(text=text)
        await trio.sleep(0.4)
        assert leader.alerts() == []
        await file.change(target_group("web", A))
        assert len(leader.reports) == 1


@pytest.mark.parametrize("name", ["names.yaml", "names.json"])
async def test_truncated_yaml_declares_no_name(autojump_clock, file, monkeypatch, name):
    file = File(file.path.with_name(name))
    monkeypatch.setattr(name_tables, "FILE", str(file.path))
    file.write()
    async with leader_of(file).run_as_leader() as leader:
        await trio.sleep(3.9)
        file.write(text=f"- labels: {{name: web.{DOMAIN}}}\n  targets:\n  - {A}:8")
        await trio.sleep(0.9)
        assert leader.names == {}


async def test_file_is_read_again_when_its_permissions_are_fixed(autojump_clock, file, monkeypatch):
    def read_without_privileges(path, _limit):
        if not file.path.stat().st_mode & 0o400:
            raise PermissionError(errno.EACCES, "Permission denied")
        return file.path.read_bytes()

    monkeypatch.setattr("dnslb.config.file_sd.targets.read_file", read_without_privileges)
    file.write(target_group("web", A))
    file.path.chmod(0)
    async with leader_of(file).run_as_leader() as leader:
        await trio.sleep(3)
        assert "Permission denied" in leader.alerts()[0]
        file.path.chmod(0o644)
        await trio.sleep(3)
        assert (leader.names, leader.alerts()) == ({"web": [A]}, [])


def test_object_that_two_tables_refuse_is_reported_once():
    refusal = Refusal(FRA_SOURCE, "Ingress shop/web", "", "it is malformed", False)
    assert refusal_problems([refusal, refusal]) == refusal_problems([refusal])
