"""The description and the examples that `dnslbctl COMMAND --help` prints for each command."""

_PARTIAL_NAME_HELP = (
    "NAME can be a load balancer's full name or any unique part of it. SERVER is a name from "
    "[servers], or an address."
)
_ENDPOINT = (
    "ENDPOINT is a named server (web1), 192.0.2.1, 192.0.2.1:80, tcp://192.0.2.1:80 or a whole "
    "site (site:fra). The "
    "command applies to all endpoints that match, unless --lb selects one load balancer. On a "
    "terminal, it asks for confirmation if an address has several matches."
)
_CLEAR_HELP = (
    "The endpoint is checked at once, and returns to DNS if it is up. With --wait, the command "
    "exits when the name servers return it. Only --at cancels a drain that is scheduled for "
    f"later. {_ENDPOINT}"
)

COMMAND_HELP: dict[str, tuple[str, ...]] = {
    "console": (
        "It shows alerts, endpoints, members, changes and events live. Press ? for its keys.",
        "console --read-only",
    ),
    "web": (
        (
            "It shows incidents, servers, names with 90 days of uptime, and planned work, and runs "
            "until it is stopped. The page has no login, so share it through a proxy. With "
            "--public, it shows only the state, uptime and maintenance times of the chosen names, "
            "which must be given in full."
        ),
        "web",
        "web --listen 8090 --host dnslb.example.org",
        "web --public --label public=yes --to /var/www/status/index.html",
    ),
    "status": (
        (
            "Alerts come first, each with a next step. HEALTHY means that clients get correct "
            "answers and that the next failover will work."
        ),
        "status",
        "status --check",
    ),
    "members": (
        (
            "LAST SEEN is the time since the last contact, LAG the number of log entries that a "
            "member is behind, and CONFIG the digest of its configuration."
        ),
        "members",
    ),
    "names": (
        (
            "IN DNS lists the servers that the name publishes, and CERT is the time until its "
            "certificate expires. A terminal shortens servers and labels to fit; redirected output "
            "has them all. NAME is a full name or a unique part of one, and SERVER selects the "
            "names that use that server."
        ),
        "names --label customer=acme",
        "names --state down,degraded --watch",
        "names --sort certificate",
    ),
    "servers": (
        (
            "A server is an address or a CNAME target. It is partly down if some of its checks "
            "fail and others pass. IN DNS counts the names that currently publish it. NAME selects "
            "the servers of one load balancer; the figures still cover all their names. For a "
            "drained server, CAUSE shows when it is safe to stop. On a terminal, a named server "
            "has one row. Redirected output has one row for each address, and shows the server's "
            "name only with --names."
        ),
        "servers",
        "servers --state down,unstable --site fra",
        "servers --names",
    ),
    "probe": (
        (
            "The instance that you are connected to runs the check exactly as configured, without "
            "affecting any vote. It runs at most 20 checks, failing ones first, and the command "
            "exits with 1 unless all of those pass."
        ),
        "probe 192.0.2.7 --lb www.example.org",
    ),
    "incidents": (
        (
            "An incident is a warning or a critical alert with its consequences, whether or not "
            "notifications are configured. Its timeline has the failures, DNS changes, "
            "notifications and commands of that time."
        ),
        "incidents --since 18:00 --local",
        "incidents 5f1c9a02",
    ),
    "endpoints": (
        (
            "VOTES counts the agents that see an endpoint up or down (? means no recent report). "
            f"RTT is the duration of this instance's last check. {_PARTIAL_NAME_HELP}"
        ),
        "endpoints --state down,unknown",
        "endpoints www --site fra --sort since",
        "endpoints --watch",
    ),
    "changes": (
        (
            "By default, finished changes are listed for one hour. A change is applied when the "
            "provider has accepted it, and published when all name servers return it."
        ),
        "changes --since 2d",
    ),
    "events": (
        "Events include health changes, DNS updates and operator commands.",
        "events --since 10m -n 20",
        "events 192.0.2.7 --since 02:00 --until 04:00 --local",
        "events -f",
    ),
    "report": (
        (
            "It covers up to 13 months. A name is partly down while a failed address stays in DNS "
            "for over 30 s, which does not lower its uptime. Planned downtime and time without "
            "data count as neither up nor down. A SERVER or --by server also lists the failures "
            f"that were failed over. {_PARTIAL_NAME_HELP}"
        ),
        "report",
        "report --by server --since 30d",
        "report --label customer=acme --since 2027-01-01 --csv",
    ),
    "availability": (
        (
            "AVAILABLE is the share of time that an endpoint was up, or that a name had at least "
            "one endpoint up; time with unknown health or while drained (MAINT.) is excluded. "
            "TIME TO WITHDRAW is the median and the maximum time from an endpoint being marked "
            "down until the provider accepted its withdrawal. A SERVER or --by server reports on "
            "servers, worst first: PARTLY is the time when only some of their checks failed. "
            "On a terminal, endpoints are listed only for a single name, or with --expand. "
            f"{_PARTIAL_NAME_HELP}"
        ),
        "availability www --since 24h",
        "availability --by server",
    ),
    "overrides": ("Each is listed with who set it, why, and when it expires.", "overrides"),
    "why": (
        (
            "The output compares the current records with the desired ones, and shows the "
            f"agents' votes and anything that blocks a change. {_PARTIAL_NAME_HELP}"
        ),
        "why www.example.org",
        "why www --at 03:12",
        "why 192.0.2.7",
    ),
    "drain": (
        (
            "A drain is refused if fewer than min-published healthy endpoints would remain. "
            "--yes overrides this, but never drains the last healthy endpoint. With --wait, "
            "the command returns once resolvers' cached answers have expired, so that you can "
            "safely stop the server. With --at and --for, dnslb starts the drain at that time, or "
            f"pages you if it is unsafe then. Undo a drain with clear. {_ENDPOINT}"
        ),
        'drain 192.0.2.7 --reason "kernel update" --for 2h --wait',
        'drain 192.0.2.7 192.0.2.8 --reason "rack move"',
        "drain 192.0.2.7 --reason deployment --for 30m --wait",
        'drain 192.0.2.7 --reason "disk swap" --for 2h --at 23:00Z',
        "drain site:fra --reason INC-1234",
    ),
    "force-up": (
        f"Use it when a health check is wrong. Undo it with clear. {_ENDPOINT}",
        'force-up 192.0.2.7 --reason "broken check" --for 1h',
    ),
    "force-down": (
        f"Use it when a broken server passes its health check. Undo it with clear. {_ENDPOINT}",
        'force-down 192.0.2.7 --reason "serves stale data" --for forever',
    ),
    "clear": (
        _CLEAR_HELP,
        "clear 192.0.2.7 --wait",
        "clear 192.0.2.7 192.0.2.8",
        "clear 192.0.2.7 --reason deployment --wait",
        "clear 192.0.2.7 --at 23:00Z",
    ),
    "undrain": (_CLEAR_HELP, "undrain 192.0.2.7"),
    "ack": (
        (
            "The status shows who has taken the incident, and dnslb sends no reminders for it. The "
            "acknowledgement ends early if the incident gets worse or resolves. It changes no "
            "severity, and does not acknowledge the incident at your pager."
        ),
        'ack 48151bf00025f5ab --reason "restoring the database" --for 2h',
    ),
    "maintenance": (
        (
            "A new window needs --reason and --for. Checks and failover continue, and drains hold. "
            "Other names and failures of dnslb still page. A name that is still down at the end "
            "pages within a minute. To work on one server, use drain instead."
        ),
        'maintenance shop.example --reason "database upgrade" --for 2h',
        "maintenance --label customer=acme --reason move --for 1h --at 23:00Z",
        "maintenance shop.example --end",
    ),
    "pause": (
        "Health checks continue, but failed endpoints stay in DNS until the pause ends.",
        'pause example.org --reason "provider migration" --for 1h',
    ),
    "resume": (
        (
            "It ends the pause and lists the DNS changes that were pending. Give the same name or "
            "zone as in the pause command, or no argument to end all pauses."
        ),
        "resume",
        "resume example.org",
    ),
    "approve": (
        (
            "dnslbctl changes lists the IDs. An approval covers exactly the change that was shown. "
            "For a manual failback, you can give an endpoint, name or site instead of an ID. "
            "With --withdrawals, it shows what will change and asks, or needs --yes; that never "
            "covers an adoption, a deletion or a rejected change, and --lb limits it to one name."
        ),
        "approve 5f1c9a02",
        "approve --withdrawals 192.0.2.7",
        "approve --withdrawals all --yes",
    ),
    "drop": (
        (
            "DNS stays unchanged, and you can still approve the change later. dnslbctl changes "
            "lists the IDs."
        ),
        "drop 5f1c9a02",
    ),
    "release": (
        (
            "When a name is no longer configured or declared, its records stay in DNS. dnslbctl "
            "status keeps listing the name until you run this command. In a cluster, release "
            "discover.DOMAIN confirms the removal of a table that the leader lacks."
        ),
        "release old.example.org --delete",
    ),
    "sync": (
        (
            "Without arguments, it reads all zones. It waits for the resulting changes, and "
            "reports what is still wrong. Without --check, it exits with 0 even then."
        ),
        "sync example.org --check",
    ),
    "learn": (
        (
            "Run it after you intentionally change what a server returns: dnslb then treats "
            "each endpoint's current response as healthy. This applies only to endpoints that "
            "are configured as a bare address."
        ),
        "learn www.example.org",
    ),
    "reload": (
        (
            "If the configuration has errors, they are listed and the previous one stays in "
            "effect. Without --all, only this instance reloads. With it, each member of a Raft "
            "cluster rereads its own files, so copy them first. An error or a difference on one "
            "member changes nothing on any. To skip an unreachable member, add --yes."
        ),
        "reload",
        "reload --all",
    ),
    "raft": (
        (
            "Commands can be spelled with dashes or underscores (add-voter, add_voter). Options go "
            "before the command. dnslbctl raft COMMAND --help describes one command."
        ),
        "raft add-voter ams-1 10.20.4.5:3648",
        "raft --yes remove-server ams-1",
    ),
    "config": (
        "This runs dnslb config; see dnslb config --help for its options.",
        "config sample",
        "config convert dnslb.yaml -o dnslb.toml",
    ),
    "pki": ("This runs dnslb pki; see dnslb pki --help for its options.", "pki init --dir pki"),
    "completion": (
        (
            "To enable completion in bash, run `source <(dnslbctl completion bash)`; in zsh, "
            "replace bash with zsh. In fish, run `dnslbctl completion fish | source`."
        ),
        "completion bash",
    ),
}
"""For each command: the text that follows its summary, then its example command lines."""
