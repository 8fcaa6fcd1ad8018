# Alerts for dnslb. One installation (the instances that share an owner id) is one Prometheus job.
#
# critical: DNS may be wrong, or nobody could correct it. warning: can wait for the morning.
# `runbook` says what to do; the first step is always `dnslbctl status` on any of the hosts.
#
# What is in DNS is judged by the instance that holds the lease, since only that one writes:
# `and on (job, instance) dnslb_lease_held == 1`. What the others see may be a fault of their own
# network, so it is a warning at most.
groups:
  - name: dnslb
    rules:
      - alert: DnslbGone
        expr: >-
          max by (job) (up{job=~".*dnslb.*", job!~".*agent.*"}) == 0
          or (absent(dnslb_build_info) unless on () up{job=~".*dnslb.*", job!~".*agent.*"} == 0)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No instance of {{ or $labels.job "dnslb" }} is scraped
          description: DNS stays as it is, but endpoints that die now stay published.
          runbook: >-
            On its hosts: systemctl status dnslb, journalctl -u dnslb; then dnslbctl status.

      - alert: DnslbInstanceGone
        expr: up{job=~".*dnslb.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not scraped"
          description: The others of {{ $labels.job }} do its work; fewer are in reserve.
          runbook: >-
            On its host: systemctl status dnslb, journalctl -u dnslb; in Kubernetes: kubectl
            describe pod, kubectl logs. With raft, dnslbctl members at another instance says when
            it was last heard.

      # Not while an instance knows a leader that Prometheus does not see: that one writes.
      - alert: DnslbNobodyMayWrite
        expr: >-
          max by (job) (dnslb_lease_held) == 0 and min by (job) (dnslb_dry_run) == 0
          unless max by (job) (dnslb_leader_known) > max by (job) (dnslb_leader)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No instance of {{ $labels.job }} may write
          description: DNS stays as it is, and endpoints that die now stay published.
          runbook: >-
            dnslbctl status says why. With raft: dnslbctl members shows who is missing; start those,
            or repair the network between them; if they are lost for good,
            docs/operations/disaster-recovery.md says how to go on without them.
            With a Lease in Kubernetes: look at the API server and at the
            Role; docs/install/kubernetes.md says what each row means.

      - alert: DnslbWriterNotScraped
        expr: max by (job) (dnslb_leader_known) > max by (job) (dnslb_leader)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The instance of {{ $labels.job }} that writes is not scraped
          description: No alert can tell what it sees. DNS is looked after meanwhile.
          runbook: >-
            dnslbctl members on any host names the leader; let Prometheus reach its port (listen,
            port), and add it to the targets of this job.

      - alert: DnslbTwoMayWrite
        expr: sum by (job) (dnslb_lease_held) > 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} instances of {{ $labels.job }} say that they may write"
          description: There are two clusters, or two singletons, where there should be one.
          runbook: >-
            dnslbctl members on each host: instances that do not list each other are two clusters,
            and in Kubernetes two Leases. Stop the one that should not be.

      - alert: DnslbMayNotWriteYet
        expr: max by (job) (dnslb_gate_closed and on (job, instance) dnslb_lease_held == 1) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} waits for its agents before it writes"
          description: >-
            After a start and after a long stall, enough agents have to report first. Until then
            endpoints that die stay published.
          runbook: dnslbctl status says who has not reported; look at those agents.

      # Rows that have an alert of their own below are left out.
      - alert: DnslbNeedsSomebody
        expr: >-
          sum by (job) (
          dnslb_attention_rows{severity="critical",
          kind!~"all-down|held-withdrawal|no-quorum-of-agents|server-silent|zone-.*|frozen"}
          and on (job, instance) dnslb_lease_held == 1) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} needs somebody now"
          description: "{{ $value }} critical rows of attention."
          runbook: dnslbctl status names each, with its next step.

      - alert: DnslbWarns
        expr: >-
          sum by (job) (
          dnslb_attention_rows{severity="warning",
          kind!~"unknown|agent-.*|held-.*|drift|rival-writer|not-published|zone-.*|paused"}
          and on (job, instance) dnslb_lease_held == 1) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has something for a person"
          description: "{{ $value }} warnings."
          runbook: dnslbctl status names each, with its next step.

      - alert: DnslbStandbyWarns
        expr: >-
          sum by (job, instance) (
          (dnslb_attention_rows{severity=~"critical|warning"}
          unless on (job, instance) dnslb_lease_held == 1)
          unless on (job, kind)
          (dnslb_attention_rows and on (job, instance) dnslb_lease_held == 1)) > 0
          and on (job) max by (job) (dnslb_lease_held) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sees trouble that the instance which writes does not see"
          description: >-
            DNS is right, but this instance may not be able to take over. Its network is a usual
            cause.
          runbook: dnslbctl status on its host names each row, with its next step.

      # One alert for all its effects, which are told below only where no outage explains them.
      - alert: DnslbOutage
        expr: >-
          max by (job) (dnslb_outages{severity="critical"}
          and on (job, instance) dnslb_lease_held == 1) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Endpoints of {{ $labels.job }} died, and it needs somebody
          description: >-
            Names lost all their endpoints, or so many died at once that dnslb asks before it takes
            them out of DNS.
          runbook: >-
            dnslbctl status says how many died, what became of them, and which command decides it.

      - alert: DnslbAllDown
        expr: >-
          max by (job) (dnslb_loadbalancers{state="down"}
          and on (job, instance) dnslb_lease_held == 1) > 0
          unless on (job) (dnslb_outages{severity="critical"}
          and on (job, instance) dnslb_lease_held == 1) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} load balancers of {{ $labels.job }} have no living endpoint"
          description: Their when-all-down setting decides what is published.
          runbook: >-
            dnslbctl endpoints says what each agent saw; dnslbctl why NAME what is answered and why.
            If the agents are wrong, dnslbctl force-up ENDPOINT --reason R --for 1h.

      - alert: DnslbHalfDown
        expr: >-
          count by (job) (
          dnslb_lb_dead_endpoints * 2 >= etcdcontroller_lb_total_endpoints
          and etcdcontroller_lb_healthy_endpoints > 0
          and on (job, instance) dnslb_lease_held == 1) > 0
          unless on (job) (dnslb_outages{severity="critical"}
          and on (job, instance) dnslb_lease_held == 1) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} load balancers of {{ $labels.job }} lost half of their endpoints"
          description: The others carry their load. Drained endpoints do not count as lost.
          runbook: dnslbctl endpoints shows which are dead, and what each agent saw.

      - alert: DnslbKnowsNothing
        expr: >-
          max by (job) (dnslb_loadbalancers{state="unknown"}
          and on (job, instance) dnslb_lease_held == 1) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The state of {{ $value }} load balancers is unknown
          description: >-
            Too few agents agree, so what is published stays, whatever dies. Or nobody finds what
            dnslb publishes, for example because a new sub-zone hides the name.
          runbook: dnslbctl status says which of the two it is, and for which names.

      - alert: DnslbHolds
        expr: >-
          max by (job) (dnslb_attention_rows{kind="held-withdrawal"}
          and on (job, instance) dnslb_lease_held == 1) > 0
          unless on (job) (dnslb_outages{severity="critical"}
          and on (job, instance) dnslb_lease_held == 1) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} withdrawals of {{ $labels.job }} wait for a person"
          description: Dead endpoints are published until somebody decides.
          runbook: >-
            dnslbctl changes shows them and why; dnslbctl approve ID lets exactly that one out,
            dnslbctl drop ID ends it.

      - alert: DnslbAsks
        expr: >-
          sum by (job) (dnslb_attention_rows{kind=~"held-(first-contact|wildcard|configuration)"}
          and on (job, instance) dnslb_lease_held == 1) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} changes of {{ $labels.job }} wait for an approval"
          description: >-
            dnslb found addresses that it did not write, a name that a wildcard answers for, or
            another configuration than the one in force. DNS stays as it was.
          runbook: >-
            dnslbctl changes shows them and why; dnslbctl approve ID lets one out, dnslbctl drop ID
            ends it.

      - alert: DnslbDrift
        expr: >-
          sum by (job) (dnslb_attention_rows{kind=~"drift|rival-writer|held-drift"}
          and on (job, instance) dnslb_lease_held == 1) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Somebody else changes {{ $value }} records of {{ $labels.job }}
          description: What is in DNS is not what dnslb would publish.
          runbook: >-
            dnslbctl status names the records; find the other writer. dnslbctl approve ID restores a
            record that is held.

      - alert: DnslbChangeWaits
        expr: >-
          max by (job) (time() - dnslb_change_oldest_timestamp_seconds{state!="held"}
          and on (job, instance) dnslb_lease_held == 1) > 600
          unless on (job) max by (job) (dnslb_paused) > 0
        labels: {severity: warning}
        annotations:
          summary: A change of {{ $labels.job }} has waited for {{ $value | humanizeDuration }}
          description: It is decided, needs no approval, and is not in DNS yet.
          runbook: dnslbctl changes shows it and for what it waits.

      - alert: DnslbAgentsWithoutMajority
        expr: >-
          max by (job) (etcdcontroller_agents_up * 2 <= etcdcontroller_agents_total
          and etcdcontroller_agents_total > 0
          and on (job, instance) dnslb_lease_held == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Half of the agents of {{ $labels.job }} or more are silent
          description: No verdict is possible. Nothing is withdrawn, and nothing returns.
          runbook: dnslbctl status names the silent ones; restart them, or repair their connection.

      - alert: DnslbAgentSilent
        expr: >-
          max by (job) (etcdcontroller_agents_down
          and on (job, instance) dnslb_lease_held == 1) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} agents of {{ $labels.job }} are silent"
          description: The others still decide; fewer are in reserve.
          runbook: dnslbctl status names them; on their hosts systemctl status dnslb-agent.

      - alert: DnslbAgentSuspect
        expr: >-
          max by (job, agent) (dnslb_agent_suspect
          and on (job, instance) dnslb_lease_held == 1) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Agent {{ $labels.agent }} sees everything down, the others do not
          description: It cannot decide alone, but its vote is wrong, usually because of its network.
          runbook: dnslbctl endpoints shows what it says; check its network to the endpoints.

      - alert: DnslbServerDown
        expr: >-
          max by (job) (dnslb_attention_rows{kind="server-silent"}
          and on (job, instance) dnslb_lease_held == 1) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The DNS server of {{ $labels.job }} does not answer
          description: >-
            It may answer nobody. Nothing can be changed there, so endpoints that die stay
            published.
          runbook: >-
            Start the DNS server, or repair the network to it; dnslbctl status names it. dnslb then
            goes on by itself.

      # A provider's interface may fail for minutes while its name servers answer.
      - alert: DnslbProviderFails
        expr: >-
          (min by (job) (dnslb_zone_down and on (job, instance) dnslb_lease_held == 1) > 0
          or max by (job) (dnslb_attention_rows{kind="zone-unknown"}
          and on (job, instance) dnslb_lease_held == 1) > 0)
          unless on (job) dnslb_attention_rows{kind="server-silent"}
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} can read or write none of its zones"
          description: What is published stays, and endpoints that die now stay published.
          runbook: >-
            dnslbctl status says what the provider answered; dnslb check provider -cfg FILE tries it
            by itself. After the repair, dnslbctl sync tries again at once.

      - alert: DnslbZoneFails
        expr: >-
          max by (job, zone) (dnslb_zone_failures
          and on (job, instance) dnslb_lease_held == 1) > 3
          unless on (job) min by (job) (dnslb_zone_down
          and on (job, instance) dnslb_lease_held == 1) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.zone }} failed {{ $value }} times in a row"
          description: It cannot be read or written; what is published there stays.
          runbook: >-
            dnslbctl status says what the provider answered; dnslb check provider -cfg FILE tries
            it by itself; after the repair, dnslbctl sync tries again at once.

      - alert: DnslbZoneNotRead
        expr: >-
          (time() - dnslb_zone_last_read_timestamp_seconds) > 3600
          and on (job, instance) dnslb_lease_held == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.zone }} was not read for {{ $value | humanizeDuration }}"
          description: dnslb does not see what others have changed there.
          runbook: dnslbctl sync reads it now; dnslbctl status says why it was not read.

      - alert: DnslbServerLags
        expr: >-
          max by (job, zone, server) (dnslb_zone_server_lag_seconds
          and on (job, instance) dnslb_lease_held == 1) > 120
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.server }} lacks changes of {{ $labels.zone }}"
          description: It has answered old addresses for {{ $value | humanizeDuration }}.
          runbook: >-
            dnslbctl changes names what is applied and not published; look at the transfer to that
            server. dnslb goes on meanwhile.

      - alert: DnslbUnverified
        expr: >-
          max by (job, zone) (dnslb_zone_unverified
          and on (job, instance) dnslb_lease_held == 1) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Nobody can say whether changes of {{ $labels.zone }} are published
          description: None of its servers can be asked.
          runbook: dnslbctl status says why; -verify-servers names others, or off.

      - alert: DnslbFrozen
        expr: >-
          max by (job, lb) (dnslb_frozen and on (job, instance) dnslb_lease_held == 1) > 0
        labels: {severity: critical}
        annotations:
          summary: The evaluation of {{ $labels.lb }} failed
          description: Its records stay as they are, and all others go on. dnslbctl status says why.
          runbook: >-
            dnslbctl why {{ $labels.lb }} says what happened; keep the journal. A restart tries
            again: systemctl restart dnslb.

      - alert: DnslbPausedLong
        expr: max by (job) (dnslb_paused) > 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} was paused for two hours"
          description: dnslb does not write what is paused, even if endpoints die.
          runbook: dnslbctl overrides says by whom and why; dnslbctl resume ends it.

      - alert: DnslbLeadersChange
        expr: >-
          changes(max by (job) (dnslb_term and on (job, instance) dnslb_lease_held == 1)[15m:]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} changed its leader {{ $value }} times in 15 minutes"
          description: >-
            Heartbeats or renewals come too late; each change costs a moment in which nobody writes.
          runbook: >-
            dnslbctl events shows when; look at disks and network. With raft, set
            raft-profile = "wan" on all of them; with a Lease, see how fast the API server answers.

      - alert: DnslbStalls
        expr: increase(dnslb_loop_stalls_total[10m]) > 20
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} stalls again and again"
          description: Each stall delays withdrawals, above all those of 2 seconds and more.
          runbook: >-
            The host is short of CPU, or its disk is slow; dnslbctl events shows when. Give it
            more, or move it.

      - alert: DnslbEtcdFails
        expr: increase(etcdcontroller_errors_etcd[10m]) > 10
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} failed {{ $value }} times at etcd in 10 minutes"
          description: What is known of the endpoints stays until it is too old to count.
          runbook: dnslbctl status says what etcd answered; etcdctl endpoint health.

      - alert: DnslbRefusesClients
        expr: sum by (job, instance, listener) (rate(dnslb_refused_total[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses clients at its {{ $labels.listener }} listener"
          description: A client sends too many requests, or wrong ones.
          runbook: >-
            With -debug the log names them; dnslbctl status still works. Block
            them from that port.
