"""The help page of each ``dnslb`` command. The agent's page is in `dnslb.agent.options`."""

from dnslb.cli.framework import options
from dnslb.config.help_page_format import HelpPage

RUN_PAGE = HelpPage(
    "run",
    "[--config FILE] [FLAGS]",
    "run the daemon (the default command)",
    "Run the daemon: health-check the endpoints, and keep only healthy ones in DNS. SIGHUP reloads "
    "the configuration.\n\n"
    "Flags take one dash or two, and --flag VALUE equals --flag=VALUE. Each flag can also be set "
    "by an environment variable (--owner-id is OWNER_ID; --config, or --cfg, is CFG) or by a key "
    "in the TOML file. Flags override the environment, which overrides the file. Durations are "
    "seconds, or have a unit: 250ms, 1.5s, 2h. Secrets can be given as env:NAME or file:PATH.",
    ("dnslb run --config dnslb.toml", "dnslb run --config dnslb.toml --dry-run"),
    takes_daemon_flags=True,
)
INIT_PAGE = HelpPage(
    "init",
    "NAME[:PORT][/PATH]... [-o FILE] [--server HOST]... [--owner-id ID] [--notify URL] "
    "[--ca FILE] [--guess-paths] [PROVIDER FLAGS]",
    "generate a configuration from existing DNS records",
    "Generate a configuration for names that are already in DNS, then run 'dnslb plan' with it, "
    "which should show no changes. DNS is not modified.\n\n"
    "It looks for each zone on this machine's name servers first, and then in DNS. It probes each "
    "address as a client would. For a website, it warns if the check seems not to reach the "
    "application; to check a health endpoint instead of /, give NAME/PATH. For another port or "
    "service, give NAME:PORT. To choose the DNS provider yourself, give --provider and its flags "
    "(see 'dnslb run --help').",
    (
        "dnslb init www.example.org mail.example.org:25 -o dnslb.toml",
        "dnslb init www.example.org --server web1.example.org --server web2.example.org",
    ),
    (
        options.OUTPUT_FILE_FLAG,
        options.INIT_SERVER_FLAG,
        options.INIT_OWNER_ID_FLAG,
        options.INIT_NOTIFY_FLAG,
        options.INIT_CA_FLAG,
        options.INIT_GUESS_FLAG,
    ),
    takes_daemon_flags=True,
    arg_kind="names",
)
CHECK_PAGE = HelpPage(
    "check",
    "[--config FILE] [--offline] [--json]",
    "validate a configuration, and check its endpoints once",
    "Validate the configuration, list all errors and warnings, and summarize what the daemon would "
    "do, with each name's check, active servers and standbys. Each endpoint is health-checked once "
    "from this machine; exec checks are skipped. The output ends with what the file still lacks "
    "for production, such as a receiver for alerts.\n\n"
    "Exits with 0 if there are no errors, else with 1. Unhealthy endpoints are only warnings.",
    ("dnslb check --config dnslb.toml",),
    (options.CONFIG, options.OFFLINE_FLAG, options.JSON_FLAG),
    takes_daemon_flags=True,
)
CHECK_PROVIDER_PAGE = HelpPage(
    "check provider",
    "--config FILE [--canary NAME] [--json]",
    "test access to the DNS provider",
    "Test the DNS provider: credentials, zones, existing records, ownership markers and clock "
    "skew. It changes no records unless you give --canary, and is safe to run beside the daemon."
    "\n\nExits with 0 if there are no errors, else with 1.",
    ("dnslb check provider --config dnslb.toml --canary canary.example.org",),
    (options.CONFIG, options.CANARY_FLAG, options.JSON_FLAG),
    takes_daemon_flags=True,
)
PLAN_PAGE = HelpPage(
    "plan",
    "--config FILE [[--json] [--check] | --apply ID]",
    "preview the DNS changes that a configuration would make",
    "Check the endpoints, read the zones, and show which DNS records would change and why. Nothing "
    "is written. If the running dnslb holds these changes for approval, the output ends with an ID "
    "for --apply.\n\n"
    "Exits with 0 if nothing would change, 2 if something would, and 1 if no plan can be computed. "
    "With --apply, it exits with 0 once DNS matches the plan.\n\n"
    "A critical problem, such as a missing zone or a zone with another owner, changes the exit "
    "code only with --check, which then exits with 1.",
    ("dnslb plan --config dnslb.toml", "dnslb plan --config dnslb.toml --apply b387be24e8e5"),
    (options.CONFIG, options.JSON_FLAG, options.CHECK_FLAG, options.APPLY_FLAG),
    takes_daemon_flags=True,
)
SIMULATE_PAGE = HelpPage(
    "simulate",
    "--config FILE --down TARGET [--down TARGET ...]",
    "predict the failover if a server, site or agent fails",
    "Show how DNS would change, and how fast, if a server, site or agent failed now. It starts "
    "from the latest state in this instance's journal, and changes nothing.\n\n"
    "Exits with 0 if DNS would not change, and with 2 if it would.",
    ("dnslb simulate --config dnslb.toml --down site:fra",),
    (options.CONFIG, options.DOWN_FLAG),
    takes_daemon_flags=True,
)
REPLAY_PAGE = HelpPage(
    "replay",
    "[--config FILE] [--journal DIR] [--since TIME] [--json | --exact]",
    "test a configuration against recorded health checks",
    "Replay the health reports in the journal with another configuration, and compare the "
    "resulting DNS changes with the real ones. With --journal and no --config, it shows whether "
    "this dnslb version makes the same decisions as the version that wrote the journal. Nothing is "
    "changed.\n\n"
    "Exits with 0 if the changes are the same, and with 2 if they differ.",
    ("dnslb replay --config new.toml --since 6h", "dnslb replay --journal ./journal --exact"),
    (options.CONFIG, options.SINCE_FLAG, options.JOURNAL_FLAG, options.JSON_FLAG, options.EXACT),
    takes_daemon_flags=True,
)
DEMO_PAGE = HelpPage(
    "demo",
    "[--duration S] [--plain] [--cluster]",
    "watch failovers in a local demo; needs no configuration",
    "Run three dnslb daemons and four web servers on loopback, and watch DNS change as servers "
    "fail and recover. The demo needs no privileges, and writes only to a temporary directory.",
    ("dnslb demo", "dnslb demo --cluster"),
    (options.DURATION_S, options.PLAIN_FLAG, options.CLUSTER_FLAG),
)
CLUSTER_PAGE = HelpPage(
    "cluster",
    "COMMAND [OPTIONS]",
    "set up and maintain the hosts of a Raft cluster",
    "Set up a Raft cluster with one host file (ID.dnslb) per host, which contains its "
    "configuration, certificate and keys. Run 'join' and 'split' on the hosts, and all other "
    "commands on the machine that keeps the CA.",
    (
        "dnslb cluster new a=10.0.0.1 b=10.0.0.2 c=10.0.0.3 --config dnslb.toml",
        "sudo dnslb cluster join a.dnslb",
    ),
)
CLUSTER_NEW_PAGE = HelpPage(
    "cluster new",
    "ID=HOST[:PORT]... --config FILE [--agent ID=HOST ...] [--dir DIR]",
    "create a CA, and a host file for each host",
    "Create a CA, unless there is one, and write one host file (ID.dnslb) per host to the current "
    "directory. A host file bundles that host's configuration, certificate and private keys. Copy "
    "it only to its own host, and run 'dnslb cluster join' there.",
    ("dnslb cluster new a=10.0.0.1 b=10.0.0.2 c=10.0.0.3 --config dnslb.toml",),
    (options.SHARED_CONFIG_FLAG, options.AGENT_FLAG, options.CLUSTER_DIR_FLAG),
    arg_kind="names",
)
CLUSTER_JOIN_PAGE = HelpPage(
    "cluster join",
    "FILE [--listen HOST[:PORT]] [--dir DIR]",
    "set up this host from its host file, and start dnslb",
    "Install the configuration, certificate and keys from a host file (ID.dnslb), and start the "
    "service. If this host is already set up with that ID, only its certificates are renewed; its "
    "configuration and secrets are kept.",
    ("sudo dnslb cluster join a.dnslb",),
    (options.LISTEN_FLAG, options.INSTALL_DIR_FLAG),
    arg_kind="files",
)
CLUSTER_ADD_PAGE = HelpPage(
    "cluster add",
    "ID=HOST[:PORT]... [--agent ID=HOST ...] [--config FILE] [--dir DIR]",
    "create host files for additional hosts",
    "Create host files (ID.dnslb) for additional members or agents, and print the steps that add "
    "them to the running cluster.",
    ("dnslb cluster add d=10.0.0.4 e=10.0.0.5",),
    CLUSTER_NEW_PAGE.options,
    arg_kind="names",
)
CLUSTER_RENEW_PAGE = HelpPage(
    "cluster renew",
    "[ID ...] [--config FILE] [--dir DIR]",
    "recreate host files with new certificates",
    "Renew the certificates of the given hosts (default: all). This recreates each host's file "
    "(ID.dnslb); install it on that host with 'dnslb cluster join'.",
    ("dnslb cluster renew", "dnslb cluster renew a"),
    (options.SHARED_CONFIG_FLAG, options.CLUSTER_DIR_FLAG),
    arg_kind="names",
)
CLUSTER_MOVE_PAGE = HelpPage(
    "cluster move",
    "ID=HOST[:PORT]... [--config FILE] [--dir DIR]",
    "change a host's address, and recreate its host file",
    "Change the addresses of the given hosts in cluster.json, recreate their files (ID.dnslb), "
    "and print the steps that apply the change to the running cluster.",
    ("dnslb cluster move b=10.1.0.2",),
    CLUSTER_RENEW_PAGE.options,
    arg_kind="names",
)
CLUSTER_REMOVE_PAGE = HelpPage(
    "cluster remove",
    "ID... [--dir DIR]",
    "remove hosts from the host list (cluster.json)",
    "Remove hosts from the host list (cluster.json), which frees their ids and addresses, and "
    "print the steps that remove them from the running cluster.",
    ("dnslb cluster remove c",),
    (options.CLUSTER_DIR_FLAG,),
    arg_kind="names",
)
CLUSTER_SPLIT_PAGE = HelpPage(
    "cluster split",
    "FILE",
    "move this member's own settings to host.toml",
    "Move this member's ID, addresses and certificate paths from its configuration FILE to "
    "host.toml, and include that. FILE can then be the same on all members. Run this on each "
    "member that has no host.toml; it needs no restart.",
    ("sudo dnslb cluster split /etc/dnslb/dnslb.toml",),
    arg_kind="files",
)
PKI_PAGE = HelpPage(
    "pki",
    "COMMAND [OPTIONS]",
    "create a CA, and issue TLS certificates",
    "Create a certificate authority (CA), and issue mutual TLS certificates for members, agents "
    "and dnslbctl users. Existing files are never overwritten.",
    ("dnslb pki init", "dnslb pki issue fra-1 --role member --host 10.0.0.1"),
)
PKI_INIT_PAGE = HelpPage(
    "pki init",
    "[--dir DIR] [--days N]",
    "create a CA",
    "Create a certificate authority: ca.crt and ca.key. Keep ca.key private, since anyone who has "
    "it can issue certificates for any role.",
    ("dnslb pki init --dir pki",),
    (options.PKI_DIR_FLAG, options.CA_DAYS_FLAG),
)
PKI_ISSUE_PAGE = HelpPage(
    "pki issue",
    "NAME --role ROLE [--host HOST ...] [--dir DIR] [--days N]",
    "issue a certificate for a member, agent or user",
    "Issue a certificate and its key: NAME.crt and NAME.key. Existing files are never overwritten; "
    "to renew a certificate, move both files away and issue it again.",
    (
        "dnslb pki issue fra-1 --role member --host 10.0.0.1",
        "dnslb pki issue oncall --role operator",
    ),
    (options.ROLE_FLAG, options.HOST_FLAG, options.PKI_DIR_FLAG, options.VALID_DAYS_FLAG),
    arg_kind="names",
)
STEER_PAGE = HelpPage(
    "steer",
    "COMMAND [OPTIONS]",
    "split a name's clients by weight or location",
    "Write the records of the [steer] tables at PowerDNS or Route 53. Each record chooses among "
    "pools, which are ordinary load balancers. The daemon watches these records, but never changes "
    "them. See docs/guides/weights-and-geo.md.",
    ("dnslb steer plan --config dnslb.toml", "dnslb steer apply --config dnslb.toml"),
)
STEER_PLAN_PAGE = HelpPage(
    "steer plan",
    "[NAME...] --config FILE [--check]",
    "show how the steering records would change",
    "Show the records of each steered name now and after 'dnslb steer apply', and the addresses "
    "that clients would newly get. DNS is not modified.",
    ("dnslb steer plan --config dnslb.toml --check",),
    (options.CONFIG, options.STEER_CHECK_FLAG),
    takes_daemon_flags=True,
    arg_kind="names",
)
STEER_APPLY_PAGE = HelpPage(
    "steer apply",
    "[NAME...] --config FILE [--yes]",
    "write the steering records",
    "Replace each name's address records with its steering record, in one atomic change, and save "
    "the previous records in the working directory. At PowerDNS, the record is first tried under "
    "a temporary name on every name server.\n\n"
    "Run it where the daemon runs. It refuses if a pool is not published, if the name is still a "
    "load balancer, or if the name would get an address that is drained for it.",
    ("dnslb steer apply www.example.org --config dnslb.toml",),
    (options.CONFIG, options.YES_FLAG),
    takes_daemon_flags=True,
    arg_kind="names",
)
STEER_UNDO_PAGE = HelpPage(
    "steer undo",
    "NAME --config FILE [--yes]",
    "return a steered name to plain records",
    "Replace the steering record with the addresses that its pools publish now, in one atomic "
    "change. The name then has no failover until you give it an [lb] table. To revert a change of "
    "weights instead, restore them in the file and run 'dnslb steer apply'.",
    ("dnslb steer undo www.example.org --config dnslb.toml",),
    (options.CONFIG, options.YES_FLAG),
    takes_daemon_flags=True,
    arg_kind="names",
)
ADOPT_PAGE = HelpPage(
    "adopt",
    "ZONE|--all --config FILE [--from OWNER]",
    "take over a zone from another owner id",
    "Replace another owner's ownership marker (the _dnslb TXT record) with one for your owner id, "
    "so that dnslb may write to the zone. Stop the other owner's instances first. The command "
    "shows the marker, and asks for confirmation.",
    ("dnslb adopt example.org --config dnslb.toml --from old-cluster",),
    (options.CONFIG, options.ALL_FLAG, options.FROM_OWNER_FLAG),
    takes_daemon_flags=True,
    arg_kind="names",
)
FENCE_RESET_PAGE = HelpPage(
    "fence reset",
    "ZONE|--all --config FILE [--yes]",
    "remove a zone's stale ownership marker",
    "Remove the ownership marker (the _dnslb TXT record) of an instance that is permanently gone. "
    "The next instance that writes to the zone claims it, so make sure that no other installation "
    "is running. With --all, only markers with your owner id are removed; if no name is configured "
    "any more, the zones are taken from this host's journal.",
    ("dnslb fence reset example.org --config dnslb.toml",),
    (options.CONFIG, options.ALL_FLAG, options.YES_FLAG),
    takes_daemon_flags=True,
    arg_kind="names",
)
EXPLAIN_PAGE = HelpPage(
    "explain",
    "KIND|KEY",
    "show the runbook of an alert, or the meaning of a setting",
    "Print the reference's entry for an alert or a setting. This needs no configuration and no "
    "running daemon.\n\n"
    "KIND is an alert's kind or title, as 'dnslbctl status' and notifications show them. KEY is a "
    "key or table of the configuration file, or a flag of the daemon. If several entries have that "
    "name, all are printed; TABLE.KEY selects one.",
    (
        "dnslb explain failover-blocked",
        "dnslb explain min-published",
        "dnslb explain notify.token",
    ),
    arg_kind="names",
)
NOTIFY_TEST_PAGE = HelpPage(
    "notify test",
    "--config FILE [--label KEY=VALUE]",
    "send a test alert",
    "Send a test alert and its resolution to each receiver in [notify], and call the heartbeat "
    "URL if there is one. Prints each result, and exits with 0 if all of them were accepted. "
    "Receivers with match are tested only with --label.",
    (
        "dnslb notify test --config dnslb.toml",
        "dnslb notify test --config dnslb.toml --label customer=acme",
    ),
    (options.CONFIG, options.RECEIVER_LABEL_FLAG),
    takes_daemon_flags=True,
)
CONFIG_PAGE = HelpPage(
    "config",
    "COMMAND [OPTIONS]",
    "print a sample configuration, or convert a YAML one",
    "Start a configuration from a commented sample, or from the Go dnslb's YAML file. For names "
    "that are already in DNS, 'dnslb init' writes one.",
    ("dnslb config sample", "dnslb config convert dnslb.yaml -o dnslb.toml"),
)
CONFIG_SAMPLE_PAGE = HelpPage(
    "config sample",
    "[> FILE]",
    "print a commented sample configuration",
    "Print a commented configuration with the common providers, alert receivers and health checks. "
    "Delete what you do not need, and validate the rest with 'dnslb check'.",
    ("dnslb config sample > sample.toml",),
)
CONFIG_CONVERT_PAGE = HelpPage(
    "config convert",
    "FILE.yaml [-o FILE] [--owner-id ID]",
    "convert the Go dnslb's YAML configuration to TOML",
    "Convert a YAML configuration of the Go dnslb to TOML, with comments on settings whose meaning "
    "has changed. Flags and environment variables need no conversion. The output may contain "
    "passwords, so -o creates a file that only you can read.",
    ("dnslb config convert dnslb.yaml -o dnslb.toml",),
    (options.OUTPUT_FILE_FLAG, options.CONVERT_OWNER_FLAG),
    arg_kind="files",
)
RAFT_RECOVER_PAGE = HelpPage(
    "raft recover",
    "--config FILE [--dead ID ... | --from FILE] [--dry-run]",
    "rebuild a cluster that has permanently lost its quorum",
    "Create a new single-member cluster from a surviving member after the quorum is permanently "
    "lost. If you can still start a majority of the members, do that instead: it loses no data."
    "\n\nStop the daemon on the surviving member, and run this there as the daemon's user, with "
    "its configuration. It shows the stored state, and changes nothing until you have confirmed "
    "that each other member is lost, at the prompt or with --dead.\n\n"
    "If no member survives, use --from on a machine that has no Raft state.",
    (
        "dnslb raft recover --config dnslb.toml --dead fra-2 --dead fra-3",
        "dnslb raft recover --config dnslb.toml --from backup.snapshot",
    ),
    (options.CONFIG, options.DEAD_FLAG, options.FROM_SNAPSHOT_FLAG, options.DRY_RUN_FLAG),
    takes_daemon_flags=True,
)
COMPLETION = HelpPage(
    "completion",
    "bash|zsh|fish",
    "print a shell completion script",
    "Print a script that completes the commands, flags and values of dnslb. The Debian package "
    "already installs these scripts.",
    ("source <(dnslb completion bash)", "dnslb completion fish | source"),
)
