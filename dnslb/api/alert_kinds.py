"""The catalogue of alerts: every kind that dnslb raises, declared once.

To add an alert, add its entry below the kinds that can cause it, and raise it. Add it to a family
in ``tests/api/alert_runbook.toml``, and regenerate the reference page with
``python -m tests.api.test_alert_kinds``.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Any, NewType, Self

from dnslb.api.alert_entry import Entry, Severity

CRITICAL: tuple[Severity, ...] = ("critical",)
WARNING: tuple[Severity, ...] = ("warning",)
INFO: tuple[Severity, ...] = ("info",)
ANY = CRITICAL + WARNING + INFO


class Kind(StrEnum):
    """A kind of alert. It compares equal to its identifier, and ``entry`` describes it."""

    entry: Entry

    def __new__(cls, *entry_fields: Any) -> Self:
        kind = str.__new__(cls, entry_fields[0])
        kind._value_, kind.entry = entry_fields[0], Entry(*entry_fields)
        return kind

    def __repr__(self) -> str:
        return repr(self.value)

    # fmt: off

    # ---------------------------------------------------------------------------------- the cluster
    RAFT_NO_LEADER = Entry("raft-no-leader", "no leader", CRITICAL, "all",
        "This member finds no leader, usually because it cannot reach a majority of the voters.",
        "Start the missing members; see [no leader](../operations/troubleshooting.md#no-leader).",
        stops_failover=True, steps="restart-member")
    RAFT_SILENT = Entry("raft-silent", "member unreachable", WARNING, "host",
        "The leader has not heard from a member for 10 s.",
        "Start the member or [fix its network](../operations/security.md#ports).",
        causes=(RAFT_NO_LEADER,), topic="member", steps="restart-member", is_shared=True)
    RAFT_REFUSED = Entry("raft-refused", "connection failed", WARNING + INFO, "host",
        "A connection to another member fails or is rejected.",
        "Fix the quoted cause.",
        causes=(RAFT_SILENT, RAFT_NO_LEADER), topic="member", steps="restart-member")
    RAFT_NO_RESERVE = Entry("raft-no-reserve", "no failure tolerance", WARNING, "all",
        "The cluster loses its quorum if one more voter fails.",
        "Restore the missing voter or connection before you restart any member.",
        causes=(RAFT_SILENT,), steps="restart-member", is_shared=True)
    RAFT_SLOW = Entry("raft-slow", "unstable leadership", CRITICAL, "all",
        "Members respond too slowly to keep a leader.",
        'Check disk, network and CPU load; between sites, set `raft-profile = "wan"`.',
        stops_failover=True)
    RAFT_WAITING = Entry("raft-waiting", "cluster setup incomplete", ANY, "host",
        "A member is not part of a cluster yet, or the first members have not all joined.",
        "Start the other members, or run the `add-voter` command in the alert.", notice="full")
    RAFT_REMOVED = Entry("raft-removed", "member removed", WARNING, "host",
        "This member was removed from its cluster.", "Stop it, or add it again.")
    RAFT_ADDRESS = Entry("raft-address", "member address mismatch", WARNING, "host",
        "A member's `raft-address` differs from the address that the cluster has for it.",
        "Record the new address with the command in the alert.")
    RAFT_COPY = Entry("raft-copy", "cloned member", CRITICAL + WARNING, "host",
        "A process runs on an outdated copy of a member's state directory.",
        "Stop the copy. Do not remove the member.")
    RAFT_CLOCK = Entry("raft-clock", "member clocks differ", WARNING, "host",
        "The clocks of two members differ by more than 10 s, so timed overrides can expire "
        "early or late.",
        "Synchronize the members' clocks with NTP.")
    CONFIG_DIFFERS = Entry("config-differs", "configuration mismatch", WARNING, "host",
        "Members have different load balancers, agents or limits.",
        "Give all members the same configuration, and reload them.", steps="compare-configuration")
    DRY_RUN_VOTER = Entry("dry-run-voter", "Raft voter in a dry run", WARNING, "host",
        "A voter runs with `--dry-run`, and does not vote.", "Restart it without `--dry-run`.")
    PROVIDER_UNREACHABLE = Entry("provider-unreachable", "provider unreachable", WARNING, "host",
        "A member could not reach the provider, and [handed "
        "over](../guides/high-availability.md#the-leader-cannot-reach-a-provider).",
        "Check that member's route, firewall and credentials.")
    MEMBER_UNREADY = Entry("member-unready", "member not ready to lead", WARNING, "host",
        "As the leader, a member could not notify or update DNS: it lacks a script or `[notify]`, "
        "or write access to a zone.",
        "Fix the cause on that member, and reload it.")
    CERTIFICATE_ENDS = Entry("certificate-ends", "certificate expiry", CRITICAL + WARNING, "host",
        "A member's own certificate expires soon, has expired, or is not valid yet.",
        "Renew it with `dnslb cluster renew ID`.", steps="renew-certificate")
    CERTIFICATE_NOT_IN_FORCE = Entry("certificate-not-in-force",
        "certificate not in use", WARNING, "host",
        "New certificate files cannot be loaded, so the previous certificate is still in use.",
        "Fix the files before the next restart.")
    RESIGNED = Entry("resigned", "fenced out", CRITICAL, "all",
        "This instance found a newer ownership marker, and has stopped writing.",
        "[Stop one of the two "
        "writers](../operations/disaster-recovery.md#an-instance-is-fenced-out).",
        stops_failover=True)
    KUBERNETES = Entry("kubernetes", "Lease inaccessible", CRITICAL, "all",
        "This replica cannot read or write the Lease.",
        "Check the API server and [the Role](../install/kubernetes.md#use-a-lease).",
        stops_failover=True)
    KUBERNETES_WATCH = Entry("kubernetes-watch", "Lease watch failed", WARNING, "other",
        "This replica polls the Lease, and so takes over more slowly.",
        "Allow `watch` on the Lease.")
    KUBERNETES_STATE = Entry("kubernetes-state", "state ConfigMap problem",
        CRITICAL + WARNING, "other",
        "The ConfigMap with the state cannot be read, watched or written.",
        "Also check quotas.",
        stops_failover=True)
    KUBERNETES_STATE_LOST = Entry("kubernetes-state-lost", "stored state lost", WARNING, "other",
        "The ConfigMap was missing or empty at a takeover, so earlier overrides are lost.",
        "Apply the missing drains and pauses again.")
    LEASE_STATE = Entry("lease-state", "leader cannot update DNS", CRITICAL, "all",
        "This replica has the Lease, but cannot claim the state ConfigMap.",
        "Check the ConfigMap.",
        stops_failover=True)
    LEASE_STUCK = Entry("lease-stuck", "Lease stuck", CRITICAL, "all",
        "No replica can acquire the Lease.", "Delete the Lease; dnslb creates it again.",
        stops_failover=True)
    DECIDES_ALONE = Entry("decides-alone", "health reports not shared", INFO, "host",
        "With a Lease, only the leader's own checks count.",
        "Add [standalone agents](../install/kubernetes.md#use-a-lease) if you want a majority "
        "vote.")

    # ---------------------------------------------------------------------- configuration and state
    CRASH_LOOP = Entry("crash-loop", "crash loop", CRITICAL, "host",
        "An instance has restarted after a crash or a kill three times in ten minutes. It is "
        "notified at once, and resolves after ten minutes of uptime.",
        "Find out why it exits, for example at a memory limit.",
        stops_failover=True, skips_hold_down=True)
    STATE_STORE = Entry("state-store", "cannot save state", CRITICAL, "all",
        "dnslb cannot store its decisions, so it does not update DNS.",
        "Free disk space, or repair the disk.", stops_failover=True)
    STATE_DIRECTORY = Entry("state-directory", "state directory problem", CRITICAL, "all",
        "The state directory was removed or replaced and cannot be rewritten, or it has no space "
        "for a failover.",
        "**Do not restart dnslb.** Free disk space, or [restore the "
        "directory](../operations/disaster-recovery.md#the-state-directory-is-lost).",
        stops_failover=True)
    JOURNAL = Entry("journal", "journal not writable", WARNING, "other",
        "The journal cannot be written, so the history has a gap.",
        "Free disk space, or fix the permissions.")
    CONFIG_REFUSED = Entry("config-refused", "reload rejected", WARNING, "other",
        "The new configuration is invalid; the previous one is still active.",
        "Fix it and reload, before the next restart.", event="config-refused")
    CONFIG_RESTART = Entry("config-restart", "restart required", INFO, "other",
        "A changed setting takes effect only after a restart.", "Restart dnslb.")
    FROZEN = Entry("frozen", "name not updated", CRITICAL + WARNING, "name",
        "A name's configuration is invalid, or its evaluation failed.",
        "Fix the configuration and reload; otherwise report a bug.",
        stops_failover=True, topic="health", event="frozen")
    LOOPBACK_PUBLISHED = Entry("loopback-published", "loopback address configured", WARNING, "name",
        "dnslb publishes an address that clients cannot reach.",
        "Give the endpoint a public `address`.",
        may_affect_clients=True)
    CIRCULAR_CHECK = Entry("circular-check", "circular health check", WARNING, "name",
        "A check connects to a name whose records dnslb itself changes.",
        "Check the server's own address instead.")
    LONG_TTL = Entry("long-ttl", "long TTL", INFO, "name",
        "Clients may use a failed address for [as long as the TTL](../failover-time.md).",
        "Set a shorter `ttl`.")
    LEADER_LACKS_NAME = Entry("leader-lacks-name", "name missing on the leader", CRITICAL, "other",
        "The leader's configuration lacks a name or a `[discover]` table of the [active "
        "one](../guides/high-availability.md#change-the-configuration).",
        "Give all voters the same configuration, and reload them.",
        stops_failover=True, steps="compare-configuration")
    RELEASED = Entry("released", "no longer configured or declared",
        CRITICAL + WARNING + INFO, "name",
        "A name is no longer configured or declared; its records stay in DNS without failover. It "
        "is a notice if `delete-after` will delete them. It is critical if they are all down "
        "while the name [waits to move](../guides/discovered-names.md#move-a-host) to another "
        "namespace.",
        "Restore the name, or run `dnslbctl release NAME`, with `--delete` to remove the records.",
        stops_failover=True, command="release")
    ENDPOINTS_FROM = Entry("endpoints-from", "discovery problem", WARNING + INFO, "other",
        "A [discovery source](../guides/discovery.md) is unusable, so its previous endpoints "
        "remain, or dnslb ignores a part of it.",
        "Fix the source.")
    DECLARATION_REFUSED = Entry("declaration-refused", "declaration refused", WARNING, "other",
        "A declared name is invalid, taken, or over a limit.",
        "Fix it, or raise the limit.")
    DRY_RUN = Entry("dry-run", "dry run", INFO, "all",
        "This instance writes nothing.", "Restart it without `--dry-run`.", notice="summary")
    NO_PROVIDER = Entry("no-provider", "no provider", INFO, "all",
        "Health is checked, but DNS is not updated.",
        "Configure [a provider](../providers/README.md).")
    NOTIFY_FAILED = Entry("notify-failed", "notification failed", WARNING, "other",
        "Notifications cannot be delivered.", "Fix the receiver, or its entry in `[notify]`.")
    HEARTBEAT_FAILED = Entry("heartbeat-failed", "heartbeat failed", WARNING, "other",
        "The heartbeat cannot be sent, so your monitoring may report dnslb as down.",
        "Check the `heartbeat` URL.")
    TEST = Entry("test", "test alert", WARNING, "other",
        "Sent by `dnslb notify test`.", "Ignore it.")

    # --------------------------------------------------------------------------------------- agents
    NO_QUORUM_OF_AGENTS = Entry("no-quorum-of-agents",
        "too few agents reporting", CRITICAL + INFO, "all",
        "At most half of the agents have a vote, so all health is unknown.",
        "Start the missing agents, or fix their network.",
        stops_failover=True, steps="restart-agent")
    GATE_CLOSED = Entry("gate-closed", "failover blocked", CRITICAL, "all",
        "After a start or a stall, too few agents have completed a round of checks.",
        "Check the agents' logs and CPU load.", stops_failover=True)
    AGENT_REFUSED = Entry("agent-refused", "agent rejected", WARNING + INFO, "host",
        "dnslb rejects an agent's connection or reports.",
        "Fix its certificate, or list it in `agents`.")
    AGENT_SILENT = Entry("agent-silent", "agent not reporting", WARNING + INFO, "host",
        "An agent has no vote: it does not report, reaches no anchor, or has a wrong clock.",
        "Check its process, network, certificate and clock.",
        causes=(RAFT_SILENT, AGENT_REFUSED, NO_QUORUM_OF_AGENTS), topic="agent",
        steps="restart-agent")
    AGENT_SUSPECT = Entry("agent-suspect", "agent unreliable", WARNING, "host",
        "An agent alone reports most endpoints down, or all its checks are inconclusive.",
        "Check the network on its host.", topic="agent", steps="diagnose-agent")
    CHECKS_LATE = Entry("checks-late", "health checks delayed", WARNING, "host",
        "The built-in agent is overloaded, so failures are noticed late.",
        "Give dnslb more CPU time, or check less often.")
    ETCD = Entry("etcd", "cannot read from etcd", WARNING, "other",
        "Reports do not arrive through [etcd](../migrating-from-go.md#etcd-and-healthd).",
        "Fix the etcd error that the alert quotes.")
    ETCD_BOTH = Entry("etcd-both", "reports in both etcd stores", WARNING, "other",
        "Agents report to both the v2 and the v3 store, and dnslb reads only one.",
        "Make every healthd use the same API, or set `etcd-api`.")
    ETCD_LEFT_OUT = Entry("etcd-left-out",
        "health checks unsupported through etcd", WARNING + INFO, "other",
        "Agents that get their checks through etcd cannot run some of them.",
        "Let the agents report directly, or simplify the checks.")
    ETCD_MALFORMED = Entry("etcd-malformed", "invalid report in etcd", WARNING, "host",
        "An agent's value in etcd is not a valid report.", "Find out what wrote it.")
    MONITOR_LIST = Entry("monitor-list", "cannot write health checks to etcd", WARNING, "other",
        "The list of checks cannot be written.", "Fix the etcd error that the alert quotes.")
    MONITOR_LIST_CONTESTED = Entry("monitor-list-contested",
        "health checks overwritten in etcd", WARNING, "other",
        "Another program keeps overwriting the agents' list of checks.", "Stop the other writer.")

    # ------------------------------------------------------------------------------------ endpoints
    OUTAGE = Entry("outage", "outage", ANY, "outage",
        "Endpoints failed together. It is critical if a name is down or a withdrawal is held.",
        "Fix the servers. If they work, fix the agents' network, and use `force-up` meanwhile.",
        notice="full")
    DISAGREEMENTS = Entry("disagreements", "agents disagree", INFO, "all",
        "Endpoints of several names have no majority, so their records are unchanged.",
        "Compare the votes.",
        causes=(NO_QUORUM_OF_AGENTS, AGENT_SUSPECT))
    DISAGREEMENT = Entry("disagreement", "agents disagree", INFO, "name",
        "An endpoint has no majority, so its record is unchanged.",
        "Compare the votes with `dnslbctl why NAME`.",
        causes=(NO_QUORUM_OF_AGENTS, AGENT_SUSPECT, DISAGREEMENTS), topic="health")
    UNKNOWN = Entry("unknown", "health unknown", WARNING + INFO, "name",
        "No address of a name is known to be healthy, and not all are known to be down.",
        "Make sure that a majority of the agents reports, and can run the name's checks.",
        causes=(NO_QUORUM_OF_AGENTS, AGENT_SUSPECT), stops_failover=True, topic="health")
    POSSIBLY_DOWN = Entry("possibly-down", "endpoint may be down", WARNING, "name",
        "For a minute, an address has had a down vote but no majority.",
        "Drain the address if it is down, and let every agent check it.",
        causes=(NO_QUORUM_OF_AGENTS, AGENT_SUSPECT))
    ALL_DOWN = Entry("all-down", "all endpoints down", CRITICAL + WARNING, "name",
        "A name has no healthy endpoint; `when-all-down` decides what is published.",
        "Fix a server, or clear the drain of a healthy one.", causes=(OUTAGE,), topic="health")
    FAMILY_DOWN = Entry("family-down", "address family down", WARNING, "name",
        "All IPv4 or all IPv6 addresses of a name are down, and withdrawn.",
        "Check the agents' route for that family.", causes=(OUTAGE,), topic="health")
    DEGRADED = Entry("degraded", "degraded", WARNING + INFO, "name",
        "Some endpoints of a name are down, and normally withdrawn. It is a warning below "
        "`warn-below`.",
        "Fix the servers.",
        causes=(OUTAGE, NO_QUORUM_OF_AGENTS, AGENT_SUSPECT, DISAGREEMENTS), topic="health",
        notice="summary")
    UNSTABLE = Entry("unstable", "unstable server", CRITICAL + WARNING, "other",
        "A server [keeps failing and recovering](../guides/health-checks.md#unstable-servers). "
        'It is critical, with the title "repeated outages", if a name has been completely down '
        "three times in ten minutes.",
        "Check the servers' load and logs. Drain an unstable server only if the others can carry "
        "its traffic.", may_affect_clients=True, skips_hold_down=True)
    SITE_DOWN = Entry("site-down", "site down", WARNING, "site",
        "No address of a site is healthy.", "Check the site, and the agents' path to it.",
        causes=(OUTAGE,), topic="site")
    SITE_DEGRADED = Entry("site-degraded", "site degraded", INFO, "site",
        "Some addresses of a site are down.", "Fix the servers.",
        causes=(OUTAGE,), topic="site", notice="summary")
    CORDON_IGNORED = Entry("cordon-ignored", "cordoned node stays in DNS", WARNING, "name",
        "A [cordoned Kubernetes node](../guides/discovery.md#kubernetes) stays in DNS, because "
        "too few other endpoints are healthy.",
        "Uncordon or add another node before you evict its pods.")
    AWAITED = Entry("awaited", "waiting for health checks", WARNING, "name",
        "A new address has had no health state for a minute, so the address that it replaces "
        "stays in DNS.",
        "Check that the agents have the same configuration, and reach the new address.")
    VISITORS = Entry("visitors", "auto-detected check problem", WARNING, "name",
        "Servers fail an [auto-detected check](../guides/health-checks.md#auto-detected-checks), "
        "or respond differently than before.",
        "Fix the servers, or accept the new response with `dnslbctl learn NAME`.",
        stops_failover=True, topic="health")
    CONNECT_ONLY = Entry("connect-only", "port-only health check", INFO, "other",
        "A [service check](../guides/health-checks.md#service-checks) tests only the port, so it "
        "may miss a hung server.",
        "If the port expects TLS, use `tls://`. If a connection test is enough, use `tcp://`.")
    LOGIN_REFUSED = Entry("login-refused", "health check login refused", INFO, "other",
        "MySQL refuses the check's login, so a hung server is noticed late.",
        "Let the check log in, as the alert describes.")
    SERVICE_ERROR = Entry("service-error", "health check passes despite an error", INFO, "other",
        "A [service check](../guides/health-checks.md#service-checks) passes although the "
        "server responds with an error.",
        "If clients get that error too, use an `exec` check that fails on it.")
    ROLE_UNCHECKED = Entry("role-unchecked", "role not verified", WARNING, "name",
        "No check verifies an address's [`role`](../guides/health-checks.md#redis-roles), so it is "
        "never added to DNS.", "Give it a `redis://` check, or remove `role`.")
    CHECK_CACHED = Entry("check-cached", "health check answered by a cache", INFO, "other",
        "A cache answers the check.",
        "[Make the check reach the "
        "application](../guides/health-checks.md#does-the-check-reach-the-application).")
    CHECK_PROXY = Entry("check-proxy", "health check answered by a proxy", INFO, "other",
        "A proxy answers the check.",
        "[Make the check reach the "
        "application](../guides/health-checks.md#does-the-check-reach-the-application).")
    CHECK_STATIC = Entry("check-static", "health check of a static file", INFO, "other",
        "The check gets a static file.",
        "[Make the check reach the "
        "application](../guides/health-checks.md#does-the-check-reach-the-application).")
    RESPONSE_STALE = Entry("response-stale", "stale health check response", WARNING, "other",
        "A cache answers with a stale page, so the application may be down.",
        "Check the application, and drain the server if it is down.", stops_failover=True,
        may_affect_clients=True)
    RESPONSE_STATIC = Entry("response-static",
        "health check now gets a static file", WARNING, "other",
        "A static file has replaced the application's response, so the application may be down.",
        "Check the application, and drain the server if it is down.", stops_failover=True,
        may_affect_clients=True)
    CERTIFICATE_EXPIRES = Entry("certificate-expires",
        "certificate expires soon", WARNING, "other",
        "Another certificate expires soon: an endpoint's, an agent's, `client-crt`, `etcd-crt`, "
        "`healthd-crt` or a kubeconfig's, except from a credential plugin. It also covers a token "
        "that is written in a kubeconfig.", "Renew it.")

    # ------------------------------------------------------------------- held changes and overrides
    HELD_WITHDRAWAL = Entry("held-withdrawal", "withdrawal held", CRITICAL + WARNING, "change",
        "Withdrawals exceed [the guard's limit](../concepts.md#the-guard), or a discovery "
        "source lost most of its addresses.",
        "Approve them if the servers really are down.",
        causes=(OUTAGE,), stops_failover=True, event="held", needs_approval=True)
    HELD_FIRST_CONTACT = Entry("held-first-contact", "unmanaged record", WARNING, "change",
        "A change would overwrite a record that dnslb did not write.",
        "Review it with `dnslbctl changes`, then [approve or reject it](dnslbctl.md#held-changes).",
        stops_failover=True, event="held", needs_approval=True)
    HELD_WILDCARD = Entry("held-wildcard", "wildcard conflict", WARNING, "change",
        "A new name would end a wildcard's answers at and below that name.",
        "Review it with `dnslbctl changes`, then [approve or reject it](dnslbctl.md#held-changes).",
        stops_failover=True, event="held", needs_approval=True)
    HELD_DELETION = Entry("held-deletion", "deletion held", WARNING, "change",
        "More than half of a `[discover]` table's names disappeared within `delete-after`.",
        "Review it with `dnslbctl changes`, then [approve or reject it](dnslbctl.md#held-changes).",
        event="held", needs_approval=True)
    HELD_DRIFT = Entry("held-drift", "edited outside dnslb", WARNING, "change",
        'Someone else edited a record, and `drift = "hold"`.',
        "Review it with `dnslbctl changes`, then [approve or reject it](dnslbctl.md#held-changes).",
        stops_failover=True, topic="drift", event="held", needs_approval=True)
    HELD_CONFIGURATION = Entry("held-configuration",
        "configuration needs approval", WARNING, "change",
        "The leader's configuration is not the one that last determined DNS.",
        "Give all voters the same configuration, or approve the change.",
        event="held", needs_approval=True)
    HELD_RETURN = Entry("held-return", "failback needs approval", WARNING, "name",
        'An address has recovered, and `failback = "manual"`.', "Run `dnslbctl approve NAME`.",
        event="held", needs_approval=True, command="approve")
    DROPPED = Entry("dropped", "change rejected", INFO, "change",
        "An operator rejected a held change.", "To apply it after all, run `dnslbctl approve ID`.")
    PAUSED = Entry("paused", "DNS updates paused", WARNING + INFO, "other",
        "An operator paused updates. Without an expiry, it becomes a warning after an hour.",
        "Run `dnslbctl resume`.", stops_failover=True, notice="summary", command="resume")
    SITE_OVERRIDDEN = Entry("site-overridden", "site overridden", INFO, "site",
        "An operator drained or forced a whole site.",
        "Run `dnslbctl clear site:NAME` when that is over.", topic="site", notice="summary")
    DRAIN_IGNORED = Entry("drain-ignored", "drained address is in DNS", WARNING, "name",
        "A drained address is published as a [last resort](../concepts.md#the-drain-guarantee), "
        "because no other endpoint of the name is healthy.",
        "Repair or add another endpoint before you stop the drained server.")
    ADDRESS_REUSED = Entry("address-reused", "override may cover another server", WARNING, "name",
        "A drained or forced-down address has returned with another check, or matched nothing "
        "at an upgrade, so it may be another server.",
        "Repeat the command if it is the same one.")
    ENDLESS_DRAIN = Entry("endless-drain", "drain without expiry", WARNING, "override",
        "A drain without an expiry has lasted seven days.", "Clear it, or repeat it with `--for`.",
        command="clear")
    ENDLESS_FORCE_DOWN = Entry("endless-force-down",
        "force-down without expiry", WARNING, "override",
        "A force-down without an expiry has lasted an hour.",
        "Clear it, or repeat it with `--for`.", command="clear")
    ENDLESS_FORCE_UP = Entry("endless-force-up", "force-up without expiry", WARNING, "override",
        "A force-up without an expiry has lasted an hour.", "Clear it, or repeat it with `--for`.",
        command="clear")
    ENDING_DRAIN = Entry("ending-drain", "drain expires soon", WARNING, "override",
        "A drain is in the last tenth of its duration, or its last hour.",
        "Clear it, or repeat it with `--for`.", command="drain")
    ENDING_FORCE_DOWN = Entry("ending-force-down", "force-down expires soon", WARNING, "override",
        "Like `ending-drain`, for a force-down.",
        "Clear it, or repeat it with `--for`.")
    ENDING_FORCE_UP = Entry("ending-force-up", "force-up expires soon", WARNING, "override",
        "Like `ending-drain`, for a force-up.",
        "Clear it, or repeat it with `--for`.")

    # ------------------------------------------------------------------- providers and name servers
    SERVER_SILENT = Entry("server-silent", "DNS server unreachable", CRITICAL, "provider",
        "The DNS server that dnslb writes to does not respond.",
        "Start it, or fix the network.",
        stops_failover=True, steps="start-dns-server", is_shared=True)
    CREDENTIALS_REJECTED = Entry("credentials-rejected",
        "provider credentials rejected", CRITICAL, "provider",
        "AutoDNS rejects the login, and dnslb stops trying so that the account is not locked.",
        "Fix the credentials, and reload.", stops_failover=True, by_error=True)
    NOT_READY = Entry("not-ready", "cannot fail over", CRITICAL + WARNING, "name",
        "A failover of these names [could not be written](../providers/readiness.md).",
        "Fix the cause, then run `dnslbctl sync`.", stops_failover=True, by_error=True)
    ZONE_ERRORS = Entry("zone-errors", "errors in several zones", CRITICAL + WARNING, "provider",
        "Several zones of a provider cannot be read or written.",
        "Fix the provider's error, then run `dnslbctl sync`.",
        causes=(CREDENTIALS_REJECTED, RESIGNED, SERVER_SILENT), stops_failover=True, command="sync",
        steps="start-dns-server")
    ZONE_ERROR = Entry("zone-error", "zone error", CRITICAL + WARNING, "zone",
        "A zone cannot be read or written. It is critical once the provider has failed for 15 s, "
        "or refuses.",
        "Fix the provider's error, then run `dnslbctl sync`.",
        causes=(CREDENTIALS_REJECTED, NOT_READY, RESIGNED, SERVER_SILENT, ZONE_ERRORS),
        stops_failover=True, event="zone-error", command="sync", steps="start-dns-server")
    ZONE_UNKNOWN = Entry("zone-unknown", "zone lookup failed", CRITICAL + WARNING, "name",
        "The provider could not be asked which zone holds a name.",
        "Fix the provider's error, then run `dnslbctl sync`.",
        causes=(CREDENTIALS_REJECTED, RESIGNED, SERVER_SILENT), stops_failover=True, topic="zone",
        event="zone-error")
    NO_ZONE = Entry("no-zone", "zone not found", CRITICAL + WARNING, "name",
        "The provider has no zone for a name.", "Create the zone, or correct the name.",
        stops_failover=True, topic="zone")
    CNAME = Entry("cname", "record type conflict", CRITICAL + WARNING, "name",
        "A name [has another record type](../guides/cname-targets.md#limits), or a member is too "
        "old for CNAME targets.",
        "Change the record or the configuration, or upgrade the member.", stops_failover=True)
    WOULD_EMPTY = Entry("would-empty", "update would remove all addresses", WARNING, "name",
        "dnslb skipped a change that would leave a name without any address.",
        "Repair or add an endpoint, or approve a held change that adds one.", stops_failover=True)
    PLAN_REFUSED = Entry("plan-refused", "safety check failed", WARNING, "zone",
        "A change failed dnslb's own final check, and was not sent.",
        "Reload, and report the bug.", stops_failover=True)
    DRIFT = Entry("drift", "edited outside dnslb", WARNING, "name",
        "Someone else edited a record, and dnslb leaves it as it is.",
        'Fix the record, or set `drift = "restore"`.', stops_failover=True, topic="drift")
    DRIFT_RESTORED = Entry("drift-restored", "outside edit reverted", INFO, "name",
        "dnslb reverted someone else's edit within the last hour.",
        "Make permanent changes in dnslb's configuration.")
    RIVAL_WRITER = Entry("rival-writer", "conflicting writer", WARNING, "name",
        "Something else [keeps editing a record](../providers/README.md#repeated-edits).",
        "Find and stop the other writer.")
    BROKEN_ZONE_FILE = Entry("broken-zone-file", "invalid zone file", CRITICAL + WARNING, "zone",
        "Name servers cannot load a zone file.", "Fix the file before the name server restarts.",
        stops_failover=True)
    RELOAD_FAILED = Entry("reload-failed", "zone reload failed", CRITICAL, "provider",
        "`file-reload-command` fails.",
        "Run the command as the dnslb user, and fix its error.", stops_failover=True)
    NOT_LOADED = Entry("not-loaded", "zone file not loaded", CRITICAL, "zone",
        "A name server did not load a change, so dnslb rolls it back.",
        "Search that server's log for the record that it rejects.", stops_failover=True)
    OLD_ZONE_SERVED = Entry("old-zone-served", "outdated zone served", CRITICAL, "zone",
        "A name server has not loaded the current zone file.",
        "[Reload the zone](../providers/zone-files.md).",
        causes=(BROKEN_ZONE_FILE, RELOAD_FAILED), stops_failover=True)
    SERIAL_NOT_RAISED = Entry("serial-not-raised", "zone serial not incremented", WARNING, "zone",
        "A zone file changed without a higher serial, so secondaries keep the old zone.",
        "Increase the serial, and reload the zone.")
    RELOAD_UNTESTED = Entry("reload-untested", "zone reload untested", INFO, "provider",
        "It is not yet known whether a name server [loads the zone "
        "file](../providers/zone-files.md#the-reload-test).",
        "Wait for the test, or follow the alert's next step.")
    NOT_PUBLISHED = Entry("not-published",
        "change not confirmed by name server", WARNING + INFO, "zone",
        "A name server does not return a change after `verify-timeout`.",
        "Check that server, and its zone transfers.",
        causes=(RESIGNED, BROKEN_ZONE_FILE, SERVER_SILENT, RELOAD_FAILED, OLD_ZONE_SERVED),
        stops_failover=True,
        event="not-published", notice="full", steps="diagnose-name-server")
    NOT_VERIFIED = Entry("not-verified", "changes not verified", INFO, "zone",
        "No name server of a zone can be queried.",
        "List reachable ones in `verify-servers`, or set it to `off`.")
    DELEGATED_ELSEWHERE = Entry("delegated-elsewhere", "zone delegated elsewhere", WARNING, "zone",
        "The zone is delegated to other name servers than those that dnslb updates.",
        "Correct the delegation, or use the provider that serves the zone.", stops_failover=True,
        may_affect_clients=True)
    SIGNATURES_ENDED = Entry("signatures-ended", "DNSSEC signatures expired", WARNING, "zone",
        "DNSSEC signatures have expired.", "Sign the zone again.")
    STEERING = Entry("steering", "broken steering record", CRITICAL, "name",
        "For a [steered name](../guides/weights-and-geo.md), a name server keeps "
        "returning an error, no records, or records that the pools do not explain.",
        "Restore the record, or fix that server.",
        may_affect_clients=True, is_shared=True)
    DEAD_HINT = Entry("dead-hint", "failed address in HTTPS record", WARNING, "name",
        "An [HTTPS record](../providers/README.md#addresses-in-https-records) points browsers to "
        "a failed address.",
        "Remove the address hints from that record.",
        may_affect_clients=True)
    UNCONDITIONAL_WRITES = Entry("unconditional-writes", "unfenced writes", INFO, "zone",
        "The service rejects the [fencing "
        "condition](../providers/README.md#fencing-at-cloudflare-and-route-53), so dnslb writes "
        "without it.",
        "Failover still works.")
    PASSWORD_EXPIRY = Entry("password-expiry", "provider password expiry",
        CRITICAL + WARNING, "provider",
        "The AutoDNS password expires soon.", "Change it at AutoDNS and in dnslb's configuration.")
    PROVIDER_CAVEAT = Entry("provider-caveat", "provider caveat", WARNING + INFO, "provider",
        "An octoDNS class has an [unreviewed version](../providers/octodns.md#other-versions), or "
        "your names exceed a [quota](../providers/octodns.md#other-services) of its service.",
        "Install the reviewed version, or stay within the quota.")
    BULK_REFUSED = Entry("bulk-refused", "bulk request rejected", WARNING, "provider",
        "AutoDNS refuses bulk updates, so zones are updated one at a time.",
        "Fix the quoted cause.")

    # -------------------------------------------------------------------------------- the guarantee
    FAILOVER_BLOCKED = Entry("failover-blocked", "failover blocked", CRITICAL, "name",
        "A failed address [should have left DNS](../concepts.md#the-guarantee), every published "
        "address of a name is down, or the health of a whole name is unknown.",
        "Remove the obstacle that the alert names.",
        causes=(STATE_STORE, STATE_DIRECTORY, GATE_CLOSED, NO_QUORUM_OF_AGENTS, FROZEN, NO_ZONE,
        CNAME, UNKNOWN, POSSIBLY_DOWN, RELOAD_FAILED, BROKEN_ZONE_FILE, NOT_LOADED, OLD_ZONE_SERVED,
        SERIAL_NOT_RAISED, RAFT_NO_LEADER, RAFT_SLOW, KUBERNETES, LEASE_STUCK, LEASE_STATE,
        RESIGNED), stops_failover=True)
    # fmt: on


PeerKind = NewType("PeerKind", str)
"""The kind of an alert that another member sent, which this release may not know."""

_ENTRIES = {kind.value: kind.entry for kind in Kind}


def entry_of(kind: str) -> Entry:
    """Return a kind's entry. A kind from another release gets a neutral one, titled by its id."""
    return _ENTRIES.get(kind) or Entry(kind, kind, ANY, "other", "", "")
