"""Generates a scenario from a seed.

Each scenario uses only a few kinds of names and steps, chosen at random ("swarm testing"), because
many bugs need the same thing to happen several times, or need something else not to happen.
"""

import random
from collections.abc import Iterator
from dataclasses import replace

from tests.generated.scenario import (
    ANCHOR_SERVER,
    AUTO_CHECKS,
    HTTP_CHECKS,
    SOURCES_WITH_SITES,
    TEAMS,
    Name,
    Scenario,
    Step,
)

NAME_COUNT_WEIGHTS = {
    1: 22,
    2: 24,
    3: 16,
    5: 5,
    6: 6,  # With options-path, page checks slow down above 5 names per server.
    10: 3,
    11: 7,  # Otherwise they do above 10.
    15: 1,
    17: 2,  # BIND is read by a zone transfer from 16 names.
    20: 1,
    21: 1.5,  # The status lists 20 names, and 20 messages to BIND are pipelined.
    51: 0.7,  # 50 changes are reported together.
    101: 0.4,  # 100 alerts per kind, immediate rechecks, and IDs in one approval.
    151: 0.15,  # 150 names per read.
    201: 0.15,  # 200 changes per update, batch or permission probe.
    251: 0.15,  # Above 250 names, the status is built less often.
}
"""The weight of each number of names. Most numbers are on one side of a threshold in dnslb."""
ZONE_COUNT_WEIGHTS = {1: 20, 2: 8, 3: 2, 9: 0.5, 65: 0.1}
"""Zone files are reloaded 8 at a time, and 64 zones are written at once."""
SERVER_COUNT_WEIGHTS = {2: 4, 3: 4, 4: 6, 6: 4, 8: 3, 26: 0.6, 100: 0.2}
"""Kubernetes lists 25 nodes per page, and name servers accept 100 addresses per name."""
SERVICE_CHECKS = ("tls", "dns", "redis", "postgres", "mysql", "smtp", "imap", "ssh", "ldap", "mqtt")
SOURCE_WEIGHTS = {
    "static": 8,
    "table": 1,
    "cname": 2,
    "file": 3,
    "host": 1,
    "srv": 1,
    "nodes": 1.5,
    "service": 0.7,
}
SOURCES_WITH_PRIORITIES = ("static", "table", "cname", "file", "srv")
THEME_WEIGHTS = {
    "failure": 3,
    "all_down": 1,
    "override": 2,
    "maintenance": 5,
    "reload": 3,
    "restart": 3,
    "provider_outage": 3,
    "one_error": 1,
    "refusal": 2,
    "stale": 0.6,
    "unknown": 0.4,
    "approve": 0.5,
    "rolling_deploy": 1.5,
    "restored_address": 1.2,
    "external_edit": 1,
}
CLUSTER_THEME_WEIGHTS = {"leader": 7, "cut": 4, "rolling_restart": 3, "rollout": 6}
AGENT_THEME_WEIGHTS = {"disagreement": 7, "offline_agents": 3}
NAME_THEME_WEIGHTS = {
    "undeclared": 6,
    "flawed": 3,
    "new_path": 2,
    "intruder": 3,
    "unreadable": 2.5,
    "evacuation": 2,
}
RIVALRY_SHARE = 0.6
"""The share of small scenarios with discovered names in which a second team shares a table."""
RIVALRY_NAMES_MAX = 12
RIVAL_NAME_COUNT = 5
RIVAL_SERVERS = (200, 201, 202)
"""The second team's first servers. With these, it usually has most of the published addresses."""
DISCOVERED_NAMES_SHARE = 0.25
"""The share of scenarios that try to use discovered names."""
DISCOVER_TABLES_MAX = 4
NAME_SOURCE_WEIGHTS = {"ingress": 3, "route": 2, "targets": 2, "mixed": 3}
DISTURBED_SHARE = 0.5
"""The share of scenarios with a recurring disturbance."""
PERIOD_S_MIN, PERIOD_S_MAX = 2, 60
HALF_WORKING_NAMES_MAX = 11
"""With every sixth seed, a scenario up to this size has servers that half work as its theme."""
HALF_WORKING_THEME_WEIGHTS = {"overloaded": 3, "failing_requests": 6, "crashing": 2}
LEASE_S_WEIGHTS = {0: 3, 5: 1, 15: 1}
"""How a cluster elects its leader: with Raft (0), or with a Kubernetes Lease of this duration."""
PROVIDER_ACTIONS = ("break", "glitch", "refuse", "freeze", "cut", "edit", "seize")
LEFTOVER_WEIGHTS = {
    "": 3,
    "stale-id": 1,
    "subzone": 1,
    "private-subzone": 1.5,
    "private-namesake": 0.5,
}


def generate_scenario(seed: int) -> Scenario:
    scenario = _with_receiver_fault(_ScenarioGenerator(seed).make_scenario())
    has_override = any(step.action == "override" and not step.select for step in scenario.steps)
    if random.Random(f"machines {seed}").random() < (0.6 if has_override else 0.25):
        scenario = replace(scenario, names_servers=True)
    return replace(scenario, warns_below=random.Random(f"warnings {seed}").random() < 1 / 3)


def _with_receiver_fault(scenario: Scenario) -> Scenario:
    """Let the webhook receiver fail during some steps of every third scenario."""
    rng, steps = random.Random(f"receiver {scenario.seed}"), list(scenario.steps)
    if rng.random() < 1 / 3:
        start_index, end_index = sorted(rng.sample(range(len(steps) + 1), 2))
        fault = rng.choice(["down", "error", "hang", "no-response"])
        steps.insert(end_index, Step("receiver", wait=rng.choice([0, None])))
        steps.insert(start_index, Step("receiver", how=fault, wait=0))
    return replace(scenario, steps=tuple(steps))


class _ScenarioGenerator:
    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.random = random.Random(seed)
        self.provider = self.weighted_choice(
            {"bind": 4, "file": 2, "cloudflare": 2, "route53": 2.5, "exec": 3}
        )
        self.second_provider = self.weighted_choice(
            {"": 12, "bind": 1, "exec": 0.6, "route53": 0.4}
        )
        self.is_disturbed = self.chance(DISTURBED_SHARE)
        self.member_count = self.weighted_choice({1: 2 if self.is_disturbed else 5, 3: 1})
        self.lease_s = self.weighted_choice(LEASE_S_WEIGHTS) if self.member_count > 1 else 0
        self.agent_count = self.weighted_choice(
            {0: 12, 2: 2, 1: 0.2} if self.member_count == 1 else {0: 8, 2: 1}
        )
        if self.lease_s:
            self.member_count = 2
            self.agent_count = 0
        self.has_anchors = self.chance(0.5 if self.agent_count else 0.15)
        self.servers = list(range(1, self.weighted_choice(SERVER_COUNT_WEIGHTS) + 1))
        self.site_count = self.weighted_choice({0: 4, 2: 2, 3: 1})
        self.leftover = ""
        if self.provider == "route53":
            self.leftover = self.weighted_choice(LEFTOVER_WEIGHTS)
        self.names = self.make_names()
        # These choices have their own stream, so they leave the other scenarios as they are.
        self.names_rng = random.Random(f"names {seed}")
        if self.names_rng.random() < DISCOVERED_NAMES_SHARE:
            self.names = self.with_declarations(self.names)
        self.rival_names = self.make_rival_names()
        self.discovered_names = [
            name for name in self.names if name.is_discovered and not name.later
        ]
        self.delete_after, self.name_limit = 0, ""
        if self.discovered_names:
            self.delete_after = self.names_rng.choice([0, 10, 10, 30])
            self.name_limit = self.names_rng.choice(["", "max-names", "max-names-per-namespace"])
        self.new_servers = iter(range(len(self.servers) + 1, 200))

    def weighted_choice(self, weight_by_choice: dict):
        return self.random.choices(list(weight_by_choice), list(weight_by_choice.values()))[0]

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def make_scenario(self) -> Scenario:
        ipv6_share = self.weighted_choice({0: 6, 0.4: 3, 1: 1})
        slow_share = self.weighted_choice({0: 3, 0.5: 1})
        server_ids = range(1, len(self.servers) + 4)
        has_exec = "exec" in (self.provider, self.second_provider)
        scenario = Scenario(
            self.seed,
            (*self.names, *self.rival_names),
            tuple(self.make_steps()),
            self.provider,
            self.member_count,
            self.weighted_choice({"wan": 6, "lan": 1}) if self.member_count == 3 else "wan",
            ipv6=tuple(server for server in server_ids if self.chance(ipv6_share)),
            slow=tuple(server for server in server_ids if self.chance(slow_share)),
            guard=self.chance(0.6) or bool(self.rival_names),
            journal=self.chance(0.3),
            transfers="bind" not in (self.provider, self.second_provider) or self.chance(0.7),
            leftover=self.leftover,
            sites=self.site_count,
            second=self.second_provider,
            shared=bool(self.second_provider) and self.chance(0.5),
            verifies=self.leftover.endswith("subzone") or self.chance(0.4 if has_exec else 0.85),
            call_s=self.weighted_choice({0.05: 3, 0.3: 2, 1: 1}) if has_exec else 0.05,
            agents=self.agent_count,
            anchors=self.has_anchors,
            delete_after=self.delete_after,
            name_limit=self.name_limit,
            publishes_early=bool(self.discovered_names) and self.names_rng.random() < 0.4,
            lease_s=self.lease_s,
            awaits_resolution=self.chance(0.5 if self.member_count == 1 else 0.25),
        )
        if self.seed % 6 == 4 and len(scenario.names) <= HALF_WORKING_NAMES_MAX:
            return replace(scenario, steps=tuple(self.half_working_steps(scenario)))
        return scenario

    # ---------------------------------------------------------------------------------- names

    def make_names(self) -> list[Name]:
        name_count = self.weighted_choice(NAME_COUNT_WEIGHTS)
        zone_count = (
            1 if self.provider == "cloudflare" else self.weighted_choice(ZONE_COUNT_WEIGHTS)
        )
        if len(self.servers) > 8:
            name_count = min(name_count, 3)
        elif zone_count > 3:
            name_count = max(name_count, zone_count)
        elif self.is_disturbed and self.member_count > 1:
            name_count = min(name_count, 3)  # These run for longest.
        elif self.agent_count:
            name_count = min(name_count, 11)  # Each agent runs all checks.
        zones = ["example.org", *(f"z{i}.example" for i in range(1, zone_count))]
        templates = [self.make_template() for _ in range(self.weighted_choice({1: 3, 2: 2, 4: 2}))]
        shares_servers = self.chance(0.3)
        names = []
        for index in range(name_count + self.weighted_choice({0: 3, 1: 4, 6: 1})):
            template, zone = self.random.choice(templates), zones[index % zone_count]
            is_in_subzone = (
                self.leftover.endswith("subzone") and zone == "example.org" and index < 4
            )
            if self.leftover == "private-subzone":
                # Only a record with the configured addresses shows that the public zone is meant.
                is_in_subzone &= index < name_count and template.existing == "same"
                is_in_subzone &= template.source in ("static", "table", "cname")
            name = replace(template, label=f"n{index}{'.eu' if is_in_subzone else ''}", zone=zone)
            if index >= name_count:
                name = replace(name, later=True, existing="none")
            names.append(name if shares_servers else self.with_servers(name))
        return names

    def make_template(self) -> Name:
        source_kind = self.weighted_choice(SOURCE_WEIGHTS)
        check_weights = {"tcp": 2, "http": 2, "https": 1}
        if source_kind == "static":
            check_weights |= dict.fromkeys(AUTO_CHECKS, 2) | {"none": 0.1}
            check_weights |= {} if self.agent_count else {"exec": 0.3}
            check_weights |= dict.fromkeys(SERVICE_CHECKS, 0.15)
        name = Name(
            "",
            (),
            source=source_kind,
            check=self.weighted_choice(check_weights),
            empty_source=source_kind in ("file", "nodes", "service") and self.chance(0.4),
            existing=self.weighted_choice({"none": 4, "same": 6, "other": 0.7}),
            existing_ttl=self.weighted_choice({60: 3, 300: 1, 301: 1, 3600: 2}),
            ttl=self.weighted_choice({0: 4, 30: 1, 60: 2}),
            interval=self.weighted_choice({0: 6, 5: 1}),
            down_after=self.weighted_choice({0: 1.5 if self.is_disturbed else 10, 5: 1, 20: 1}),
        )
        if source_kind != "cname":
            all_down_policy = self.weighted_choice(
                {"keep": 10, "all": 1, "fallback": 1, "none": 0.5}
            )
            name = replace(
                name,
                when_all_down=all_down_policy,
                min_published=self.weighted_choice({1: 12, 2: 1}),
            )
        return self.with_servers(name)

    def with_servers(self, name: Name) -> Name:
        server_count = min(len(self.servers), self.weighted_choice({1: 0.4, 2: 5, 3: 4, 4: 2}))
        if len(self.servers) > 8 and name.source != "cname":
            server_count = len(self.servers) - self.weighted_choice({0: 1, 1: 1})
        chosen_servers = self.random.sample(self.servers, server_count)
        has_priorities = name.source in SOURCES_WITH_PRIORITIES and name.check not in AUTO_CHECKS
        primary_count = (
            server_count - 1
            if server_count > 1 and has_priorities and self.chance(0.3)
            else server_count
        )
        servers, standby_servers = (
            tuple(sorted(chosen_servers[:primary_count])),
            tuple(chosen_servers[primary_count:]),
        )
        min_published = min(name.min_published, len(servers))
        return replace(name, servers=servers, standby=standby_servers, min_published=min_published)

    def with_declarations(self, names: list[Name]) -> list[Name]:
        """Move most names into delegated domains, one for each kind of name, and declare them."""
        rng, tables_by_template, new_names = self.names_rng, dict[Name, tuple[str, str]](), []
        for name in names:
            template = replace(name, label="", servers=(), standby=(), existing="", later=False)
            is_eligible = name.source != "cname" and "." not in name.label
            if not is_eligible or (
                template not in tables_by_template
                and len(tables_by_template) == DISCOVER_TABLES_MAX
            ):
                new_names.append(name)
                continue
            (source_kind,) = rng.choices([*NAME_SOURCE_WEIGHTS], [*NAME_SOURCE_WEIGHTS.values()])
            label, source_kind = tables_by_template.setdefault(
                template, (f"t{len(tables_by_template)}", source_kind)
            )
            moved_name = replace(name, label=f"{name.label}.{label}")
            if not new_names or rng.random() < 0.8:
                check_kind = name.check if name.check in ("tcp", "https") else "http"
                existing_records = rng.choice([name.existing, "none"])
                moved_name = replace(
                    moved_name, source=source_kind, check=check_kind, existing=existing_records
                )
            new_names.append(moved_name)
        return new_names

    def make_rival_names(self) -> list[Name]:
        """Return the names of a second team, in a table of the first one."""
        candidates = [name for name in self.names if name.is_discovered and not name.later]
        is_small = len(self.names) <= RIVALRY_NAMES_MAX
        if not (candidates and is_small and self.names_rng.random() < RIVALRY_SHARE):
            return []
        neighbour = self.names_rng.choice(candidates)
        template = replace(
            neighbour, servers=RIVAL_SERVERS, standby=(), existing="none", team=TEAMS[1]
        )
        table_label = neighbour.label.partition(".")[2]
        return [replace(template, label=f"r{i}.{table_label}") for i in range(RIVAL_NAME_COUNT)]

    # ---------------------------------------------------------------------------------- steps

    def make_steps(self) -> Iterator[Step]:
        theme_weights = THEME_WEIGHTS | (CLUSTER_THEME_WEIGHTS if self.member_count > 1 else {})
        theme_weights |= {"site_failure": 3} if self.site_count else {}
        theme_weights |= AGENT_THEME_WEIGHTS if len(self.agent_ids) > 1 else {}
        theme_weights |= {"anchor_failure": 3} if self.has_anchors else {}
        theme_weights |= {"offline_agents": 3} if self.has_anchors and not self.lease_s else {}
        chosen_themes = [self.weighted_choice(theme_weights) for _ in range(3)]
        if self.discovered_names:
            chosen_themes[:2] = self.names_rng.choices(
                [*NAME_THEME_WEIGHTS], [*NAME_THEME_WEIGHTS.values()], k=2
            )
            chosen_themes.append(self.weighted_choice(theme_weights))
        name = self.name()
        if self.chance(0.1):
            yield self.make_fail_step(name, wait_s=0)
        if self.has_anchors and self.chance(0.4):
            yield Step("start", wait=0.5)
            yield from self.rolling_deploy(name)
        elif self.chance(0.3):
            yield Step("start", wait=self.random.choice([0.5, 3, 7, 8, 9]))
            yield self.make_fail_step(name)
        else:
            yield Step("start", wait=self.weighted_choice({None: 3, 25: 1}))
        is_costly = len(self.names) > 30 or self.member_count > 1
        round_count = 2 if is_costly else self.random.randint(2, 3)
        if self.rival_names:
            yield Step("copy_names", target=self.rival_names[0].fqdn, wait=0)
        if self.is_disturbed:
            yield from self.disturbed_failure()
            round_count -= 1
        elif self.rival_names:
            yield from self.rival_move()
            yield self.make_fail_step(self.name())
        for _ in range(round_count):
            provider = self.random.randrange(2) if self.second_provider else 0
            for step in getattr(self, self.random.choice(chosen_themes))(self.name()):
                yield replace(step, provider=provider) if step.action in PROVIDER_ACTIONS else step

    def disturbed_failure(self) -> Iterator[Step]:
        """Begin a recurring disturbance, and let a server fail at any time in its period."""
        name = self.name()
        kind = self.weighted_choice(self.disturbance_weights(name))
        period_s = round(PERIOD_S_MIN * (PERIOD_S_MAX / PERIOD_S_MIN) ** self.random.random(), 1)
        failure_step = self.make_fail_step(name)
        lead_s = round(self.random.uniform(0, min(period_s, 10)), 1)
        yield Step("disturb", failure_step.server, name.fqdn, kind, lead_s, period=period_s)
        if self.rival_names:
            yield from self.rival_move()
        # Without an obstacle or down-after, most failovers are over before the next strike.
        obstacle = self.weighted_choice(
            {"": 2 if name.down_after else 1, "break": 1, "freeze": 0.2}
        )
        if obstacle == "break":
            fault = self.weighted_choice({"down": 2, "hang": 1, "deny": 2, "error": 1})
            yield Step("break", how=fault, wait=0)
        elif obstacle:
            yield Step("freeze", target=name.zone, wait=0)
        yield failure_step
        if obstacle:
            yield Step("repair", wait=self.pick_pause_s())
        if self.chance(0.7):
            yield Step("recover", failure_step.server, wait=self.pick_pause_s())

    def disturbance_weights(self, name: Name) -> dict[str, float]:
        weights = {"kill": 2, "pause": 0.7, "stall": 0.7, "clock": 0.5, "agents": 1}
        if self.member_count > 1:
            weights |= {"pause": 4, "transfer": 3, "clock": 1.5}
        if self.agent_count:
            weights["reports"] = 3
        if not self.lease_s:  # With a Lease, the state is in a ConfigMap.
            weights["disk"] = 1.5
        has_own_check = name.check not in (*AUTO_CHECKS, "exec", "none")
        if has_own_check and name.source in ("static", "table", "cname", "file", "targets"):
            weights |= {"check": 3, "port": 3}
        if name.source in ("ingress", "route") and name.check != "tcp":
            weights["check"] = 3
        if name.source in ("ingress", "route", "targets"):
            weights["recreate"] = 6
        if self.site_count and has_own_check and name.source in SOURCES_WITH_SITES:
            weights["site"] = 2.5
        return weights

    def name(self) -> Name:
        return self.random.choice([name for name in self.names if not name.later])

    def pick_server(self, name: Name) -> int:
        return self.random.choice(name.servers)

    def pick_pause_s(self) -> float | None:
        """Return a wait that often lets the next step overlap with the reaction to this one."""
        return self.weighted_choice({None: 6, 0: 1, 0.1: 1, 1.1: 1, 3: 1, 12: 0.5})

    def make_fail_step(self, name: Name, wait_s: float | None = None) -> Step:
        fault = self.weighted_choice({"refused": 5, "timeout": 2, "error": 1})
        return Step("fail", self.pick_server(name), how=fault, wait=wait_s)

    def failure(self, name: Name) -> Iterator[Step]:
        yield (failure_step := self.make_fail_step(name, self.pick_pause_s()))
        if self.chance(0.7):
            yield Step("recover", failure_step.server, wait=self.pick_pause_s())

    def all_down(self, name: Name) -> Iterator[Step]:
        servers = [*name.servers, *name.standby][:5]
        for server in servers:
            yield Step("fail", server, how="refused", wait=self.weighted_choice({0: 3, 4: 1}))
        yield Step("wait", wait=self.weighted_choice({None: 1, 8: 1}))
        for server in self.random.sample(servers, len(servers)):
            yield Step("recover", server, wait=self.pick_pause_s())

    def site_failure(self, name: Name) -> Iterator[Step]:
        site = self.pick_server(name) % self.site_count
        servers = [server for server in self.servers if server % self.site_count == site]
        fault = self.weighted_choice({"refused": 1, "timeout": 1})
        yield from (Step("fail", server, how=fault, wait=0) for server in servers)
        yield Step("wait")
        yield from (Step("recover", server, wait=0) for server in servers)
        yield Step("wait", wait=self.pick_pause_s())

    def override(self, name: Name) -> Iterator[Step]:
        action = self.weighted_choice({"drain": 5, "force-down": 1, "force-up": 1, "pause": 1})
        if name.source == "nodes" and self.chance(0.7):
            action = "cordon"
        server = self.pick_server(name)
        yield Step("override", server, name.fqdn, action, self.pick_pause_s())
        yield from self.random.choice([self.failure, self.reload, self.restart])(self.name())
        if self.chance(0.7):
            yield Step("clear", server, name.fqdn, action, self.pick_pause_s())

    def maintenance(self, name: Name) -> Iterator[Step]:
        """Take a server out, and change its check or its listing before it is cleared."""
        server, fqdn = self.pick_server(name), name.fqdn
        override_kind = self.weighted_choice({"drain": 8, "force-down": 2, "force-up": 1})
        selector_weights = {"": 4, "lb": 1.5, "url": 1, "port": 1}
        if self.site_count and override_kind != "force-up":
            selector_weights |= {"site": 2, "site-lb": 1}
        selector = self.weighted_choice(selector_weights)
        if self.chance(0.3):
            yield Step("edit_check", server, fqdn, wait=self.pick_pause_s())
        yield Step("override", server, fqdn, override_kind, self.pick_pause_s(), select=selector)
        if self.chance(0.6):
            yield Step(
                "drain_wait", server, fqdn, wait=self.weighted_choice({0: 2, 5: 1}), select=selector
            )
        for _ in range(self.random.randint(1, 2)):
            match self.weighted_choice({"edit": 4, "remove": 4, "other": 3}):
                case "edit":
                    yield Step(
                        "edit_check", server, fqdn, wait=self.weighted_choice({1.1: 1, 25: 3})
                    )
                case "remove":
                    yield Step("replace", server, fqdn, wait=self.weighted_choice({1.1: 1, 12: 2}))
                    if self.chance(0.6):
                        yield Step(
                            "restore", server, fqdn, self.weighted_choice({"": 1, "edited": 2}), 25
                        )
                case _:
                    themes = [self.failure, self.reload, self.restart, self.others_down]
                    yield from self.random.choice(themes)(name)
        if self.chance(0.8):
            yield Step("await_drain", wait=0)
        if self.chance(0.3):
            yield from self.others_down(name)
        yield Step("clear", server, fqdn, override_kind, self.pick_pause_s(), select=selector)

    def others_down(self, name: Name) -> Iterator[Step]:
        """Fail each server that has no override, so that only a last resort is left."""
        yield Step("fail_others", target=name.fqdn, wait=self.weighted_choice({12: 1, 50: 2}))
        for server in [*name.servers, *name.standby][:5]:
            yield Step("recover", server, wait=0)

    def reload(self, name: Name) -> Iterator[Step]:
        if any(candidate.later for candidate in self.names) and self.chance(0.5):
            yield Step("grow", wait=self.pick_pause_s())
            return
        old_server = self.pick_server(name)
        new_server = (
            next(self.new_servers) if self.chance(0.5) else self.random.choice(self.servers)
        )
        if self.chance(0.15):
            yield Step("fail", new_server, how="refused", wait=0)
        yield Step(
            "replace",
            old_server,
            name.fqdn,
            str(new_server) if self.chance(0.7) else "",
            self.pick_pause_s(),
        )
        if self.chance(0.6):
            yield Step("fail", old_server, how="refused")

    def restart(self, name: Name) -> Iterator[Step]:
        if self.chance(0.4):
            yield self.make_fail_step(name, self.random.choice([0, 0.06, 0.3, 1.1]))
        member = self.weighted_choice({"leader": 3, "follower": 1})
        yield Step("stop", target=member, how=self.weighted_choice({"term": 1, "kill": 1}), wait=0)
        if self.chance(0.4):
            yield Step("recover", self.pick_server(name), wait=0)
        yield Step("start", wait=self.pick_pause_s())
        yield from self.failure(self.name())

    def provider_outage(self, name: Name) -> Iterator[Step]:
        zone = name.zone if self.chance(0.4) else ""
        fault = self.weighted_choice({"down": 2, "hang": 2, "deny": 2, "error": 1})
        yield Step("break", target=zone, how=fault, wait=self.weighted_choice({0: 2, 7: 1}))
        yield self.make_fail_step(name, self.weighted_choice({None: 2, 3: 1, 15: 1}))
        if self.chance(0.3):
            yield from self.random.choice([self.failure, self.restart])(self.name())
        yield Step("repair")

    def one_error(self, name: Name) -> Iterator[Step]:
        yield Step("glitch", how=self.weighted_choice({"deny": 2, "error": 1}), wait=0)
        yield self.make_fail_step(name)

    def refusal(self, name: Name) -> Iterator[Step]:
        new_server = next(self.new_servers)
        yield Step(
            "refuse", new_server, name.fqdn, self.weighted_choice({"": 1, "name": 1}), wait=0
        )
        for affected_name in dict.fromkeys([name, self.name()]):
            old_server = self.pick_server(affected_name) if self.chance(0.4) else 0
            yield Step("replace", old_server, affected_name.fqdn, str(new_server), wait=0)
        yield Step("wait", wait=self.random.choice([0.5, 2, 5, 15]))
        yield from self.failure(self.random.choice([name, self.name()]))
        if self.chance(0.5):
            yield Step("repair")

    def stale(self, name: Name) -> Iterator[Step]:
        yield Step("freeze", target=name.zone, wait=0)
        yield self.make_fail_step(name)
        yield Step("repair")

    def unknown(self, name: Name) -> Iterator[Step]:
        servers = [*name.servers, *name.standby][:5]
        for server in servers:
            yield Step("fail", server, how="unroutable", wait=0)
        yield Step("wait")
        for server in servers:
            yield Step("recover", server, wait=0)

    def approve(self, name: Name) -> Iterator[Step]:
        yield self.make_fail_step(name)
        yield Step("approve")

    def rolling_deploy(self, name: Name) -> Iterator[Step]:
        """Restart the servers one after another, while one of them fails for good."""
        failure_step = self.make_fail_step(name, wait_s=0)
        other_servers = [server for server in self.servers if server != failure_step.server][:6]
        gap_s, fault = (
            self.random.choice([1, 2, 4]),
            self.weighted_choice({"refused": 3, "error": 1}),
        )
        for index, server in enumerate(other_servers * self.weighted_choice({1: 2, 2: 1})):
            yield Step("fail", server, how=fault, wait=gap_s)
            yield Step("recover", server, wait=0 if other_servers[1:] else gap_s)
            if not index:
                yield failure_step
        yield Step("recover", failure_step.server, wait=self.pick_pause_s())

    def restored_address(self, name: Name) -> Iterator[Step]:
        yield (failure_step := self.make_fail_step(name))
        yield Step("wait", wait=self.random.choice([0, 3, 15]))
        yield Step("edit", failure_step.server, name.fqdn, "restore")
        yield Step("recover", failure_step.server, wait=self.pick_pause_s())

    def external_edit(self, name: Name) -> Iterator[Step]:
        edit_kind = self.weighted_choice({"foreign": 2, "remove": 2, "delete": 1})
        yield Step(
            "edit", self.pick_server(name), name.fqdn, edit_kind, self.random.choice([0, 1.1, 5])
        )
        if self.chance(0.7):
            yield self.make_fail_step(name, wait_s=15)
        yield Step("sync")

    def disagreement(self, name: Name) -> Iterator[Step]:
        """Have some agents lose their path to one server, perhaps while another agent is down."""
        agents = self.shuffled_agents()
        server = self.random.choice([*name.servers, *name.standby])
        if self.chance(0.5):
            yield Step("agent_fault", target=agents.pop(), how="stop", wait=0)
        for agent in agents[: self.random.randint(1, len(agents) // 2 + 1)]:
            yield Step("agent_fault", server, agent, "blind", wait=0)
        yield Step("wait", wait=self.weighted_choice({None: 1, 8: 1}))
        yield from self.failure(name)
        yield Step("agents_recover", wait=self.pick_pause_s())

    def offline_agents(self, name: Name) -> Iterator[Step]:
        agents = self.shuffled_agents()
        for agent in agents[: self.random.randint(1, len(agents) // 2 + 1)]:
            yield Step(
                "agent_fault",
                target=agent,
                how="offline",
                wait=self.weighted_choice({0: 2, 1.1: 1}),
            )
        yield self.make_fail_step(name, wait_s=self.weighted_choice({None: 1, 12: 2}))
        yield Step("agents_recover")

    @property
    def agent_ids(self) -> list[str]:
        counts = {"members": self.member_count, "agents": self.agent_count}
        return Scenario(0, (), lease_s=self.lease_s, **counts).agent_ids

    def shuffled_agents(self) -> list[str]:
        return self.random.sample(self.agent_ids, len(self.agent_ids))

    def anchor_failure(self, name: Name) -> Iterator[Step]:
        yield Step(
            "fail", ANCHOR_SERVER, how=self.weighted_choice({"refused": 1, "timeout": 1}), wait=5
        )
        yield self.make_fail_step(name, wait_s=self.weighted_choice({None: 1, 5: 3}))
        yield Step("recover", ANCHOR_SERVER)

    def rolling_restart(self, name: Name) -> Iterator[Step]:
        failure_index = self.random.randrange(3)
        for index, member in enumerate(self.random.sample(["m1", "m2", "m3"], 3)):
            yield Step("stop", target=member, how="term", wait=self.random.choice([0, 1.1]))
            if index == failure_index:
                yield self.make_fail_step(name, wait_s=0)
            yield Step("start", wait=self.random.choice([1.1, 3]))
        yield Step("wait")

    def rollout(self, name: Name) -> Iterator[Step]:
        """Change the leader while one member still has the old file."""
        yield Step("hold_back", self.random.randrange(2), wait=0)
        yield Step("grow", wait=0)
        old_server = self.pick_server(name) if self.chance(0.5) else 0
        yield Step("replace", old_server, name.fqdn, str(next(self.new_servers)), wait=3)
        yield Step("wait")
        if self.chance(0.4):
            yield Step(
                "transfer",
                target=self.weighted_choice({"": 1, "outdated": 2}),
                wait=self.pick_pause_s(),
            )
        else:
            yield Step(
                "stop", target="leader", how=self.weighted_choice({"term": 2, "kill": 1}), wait=3
            )
            yield Step("start", wait=self.pick_pause_s())
        yield self.make_fail_step(self.random.choice([name, self.names[-1]]))
        yield Step("roll_out")

    def leader(self, name: Name) -> Iterator[Step]:
        if self.chance(0.4):
            yield Step("transfer", wait=self.pick_pause_s())
            yield from self.failure(name)
            return
        fault = self.weighted_choice({"term": 1, "kill": 2, "isolate": 1})
        yield Step("stop", target="leader", how=fault, wait=self.pick_pause_s())
        yield from self.failure(name)
        yield Step("start", wait=self.pick_pause_s())

    def cut(self, name: Name) -> Iterator[Step]:
        yield Step(
            "cut", how=self.weighted_choice({"down": 1, "hang": 1, "hang-writes": 1}), wait=0
        )
        yield (failure_step := self.make_fail_step(name))
        if self.chance(0.6):
            yield Step("stop", target="leader", how="term", wait=0)
            yield Step("start", wait=0)
            yield Step("recover", failure_step.server)
        yield Step("repair")

    # ------------------------------------------------------------------- servers that half work

    def half_working_steps(self, scenario: Scenario) -> Iterator[Step]:
        """Replace a scenario's steps, but keep its recurring disturbance."""
        yield Step("start", wait=15)
        yield from (step for step in scenario.steps if step.action == "disturb")
        name = self.name()
        theme_weights = dict(HALF_WORKING_THEME_WEIGHTS)
        if name.check not in HTTP_CHECKS:
            del theme_weights["failing_requests"]
        yield from getattr(self, self.weighted_choice(theme_weights))(name)

    def overloaded(self, name: Name) -> Iterator[Step]:
        """Fail one server, whose share the others cannot carry."""
        server = self.pick_server(name)
        fault = self.weighted_choice({"error": 2 * (name.check in HTTP_CHECKS), "timeout": 1})
        yield Step("overload", server, name.fqdn, fault, 0, period=self.random.choice([1, 5, 10]))
        yield Step("fail", server, how="refused", wait=130)

    def failing_requests(self, name: Name) -> Iterator[Step]:
        """Fail a share of one server's requests: until that is reported, or at an ordinary rate."""
        percent = self.weighted_choice({1: 0.5, 2: 1, 30: 3, 50: 1})
        server = self.pick_server(name)
        yield Step("drop_requests", server, how=str(percent), wait=None if percent > 2 else 120)
        if self.chance(0.5):
            yield from self.others_fail(name, server)

    def crashing(self, name: Name) -> Iterator[Step]:
        """Let a server leave and return until flap damping delays it, and then fail the others."""
        server = self.pick_server(name)
        for wait_s in [None] * self.random.randint(2, 4) + [18]:
            yield Step(
                "fail", server, how="refused", wait=name.down_after + (name.interval or 1) + 2
            )
            yield Step("recover", server, wait=wait_s)
        yield from self.others_fail(name, server)

    def others_fail(self, name: Name, server: int) -> Iterator[Step]:
        others = [other for other in (*name.servers, *name.standby) if other != server]
        yield from (Step("fail", other, how="refused", wait=0) for other in others)
        yield Step("wait", wait=name.down_after + 25)

    # ------------------------------------------------------------------------ discovered names

    def pick_discovered_name(self, name: Name) -> Name:
        return name if name.is_discovered else self.random.choice(self.discovered_names)

    def failover_steps(self, name: Name) -> Iterator[Step]:
        """Require a failover, often from a leader that knows only what was stored."""
        themes = [
            self.failure,
            self.restart,
            self.leader if self.member_count > 1 else self.failure,
        ]
        yield from self.random.choice(themes)(name)

    def undeclared(self, name: Name) -> Iterator[Step]:
        """Remove one name's declarations, or most of a table's, and perhaps restore them."""
        name = self.pick_discovered_name(name)
        if self.chance(0.3):
            yield self.make_fail_step(name)
        if is_paused := self.chance(0.2):
            yield Step("pause_all", wait=0)
        yield Step(
            "undeclare", target=name.fqdn, how=self.weighted_choice({"": 2, "most": 1}), wait=0
        )
        if is_seized := self.chance(0.3):
            yield Step("seize", target=name.fqdn, wait=0)
        if self.chance(0.3):
            yield Step(
                "stop", target="leader", how=self.weighted_choice({"term": 1, "kill": 1}), wait=0
            )
            yield Step("start", wait=0)
        yield Step("wait", wait=self.random.choice([0, 5, self.delete_after + 15]))
        if is_paused:
            yield Step("resume_all", wait=0)
        if is_seized or self.chance(0.5):
            yield Step("declare", wait=self.pick_pause_s())
            yield from self.failure(name)

    def rival_move(self) -> Iterator[Step]:
        """Move the second team to new servers; the old ones stop before that, after it or never."""
        stop_steps = [Step("fail", server, how="refused", wait=0) for server in RIVAL_SERVERS[1:]]
        order = self.weighted_choice({"never": 2, "before": 1, "after": 1})
        if order == "before":
            yield from (*stop_steps, Step("wait", wait=5))
        wait_s = self.random.choice([6, 12, 25])
        yield Step("relocate", RIVAL_SERVERS[-1] + 1, self.rival_names[0].fqdn, wait=wait_s)
        if order == "after":
            yield from stop_steps

    def evacuation(self, name: Name) -> Iterator[Step]:
        """Remove all but one of a name's servers from its declarations, and then stop them."""
        name = self.pick_discovered_name(name)
        servers = [*name.servers, *name.standby][:-1][:5]
        yield Step("evacuate", target=name.fqdn, wait=self.pick_pause_s())
        yield from (Step("fail", server, how="refused", wait=0) for server in servers)
        yield Step("wait", wait=30)
        yield from (Step("recover", server, wait=0) for server in servers)

    def flawed(self, name: Name) -> Iterator[Step]:
        name = self.pick_discovered_name(name)
        flaw = self.weighted_choice({"empty": 3, "path": 2, "wildcard": 1, "marker": 1})
        yield Step("spoil", target=name.fqdn, how=flaw, wait=self.pick_pause_s())
        yield from self.failover_steps(name)

    def new_path(self, name: Name) -> Iterator[Step]:
        name = self.pick_discovered_name(name)
        if self.chance(0.3):
            yield self.make_fail_step(name, self.pick_pause_s())
        yield Step("annotate", target=name.fqdn, wait=self.pick_pause_s())
        yield from self.failover_steps(name)

    def intruder(self, name: Name) -> Iterator[Step]:
        name = self.pick_discovered_name(name)
        intruder_kind = "excess" if self.name_limit and self.chance(0.6) else "rival"
        yield Step("intrude", target=name.fqdn, how=intruder_kind, wait=8)
        yield from self.failover_steps(name)

    def unreadable(self, name: Name) -> Iterator[Step]:
        name = self.pick_discovered_name(name)
        server = self.pick_server(name) if self.chance(0.5) else 0
        fault = self.weighted_choice({"deny": 1, "error": 1})
        yield Step("break_source", server, name.fqdn, fault, self.pick_pause_s())
        yield from self.failover_steps(name)
