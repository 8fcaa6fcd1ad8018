# Prometheus alerting rules for dnslb. Use one job per installation (the instances that share an
# owner ID), and the settings in docs/install/README.md.
#
# critical: DNS may be wrong, or failover does not work. warning: can wait for working hours.
# The `runbook` annotation lists the next steps, and `manual` the section that explains the problem.
#
# dnslb groups its alerts into incidents, and delays them as it does its own notifications. Each
# open incident fires one rule, without `for`, and DnslbClientsAffected if it gets worse. The other
# rules cover what dnslb does not report.
#
# A label that is set to "" is available to the annotations, but is not a label of the alert.
groups:
  - name: dnslb
    interval: 5s
    rules:
      # The instances whose view of the cluster's incidents counts: the leader, or the followers of
      # a leader that is not scraped.
      - record: instance:dnslb_reporter:present
        expr: >-
          dnslb_lease_held == 1
          or (dnslb_leader_known == 1
          and on (job, instance) dnslb_dry_run == 0
          unless on (job) max_over_time(dnslb_lease_held[30s]) == 1
          unless on (job) max_over_time(dnslb_leader[30s]) == 1)

      # The incidents that are reported now: the cluster's, and those about an instance itself.
      - record: instance:dnslb_incident:reported
        expr: >-
          group by (job, instance, incident, scope, severity, kind, title, subject, cause) (
          label_replace(dnslb_incident{scope="instance"}
          or dnslb_incident and on (job, instance) instance:dnslb_reporter:present,
          "incident", "$1", "id", "(.*)"))

      # One series per open incident, which keeps the labels that it first had. An incident does
      # not resolve while the instance that could report it is missing or has only just started,
      # unless the job has had no targets for an hour. A warning that becomes critical keeps its
      # series too, since it has not recovered.
      - record: job:dnslb_incident:open
        expr: >-
          job:dnslb_incident:open and on (job, incident, severity) instance:dnslb_incident:reported
          or on (job, incident, severity)
          topk by (job, incident, severity) (1, instance:dnslb_incident:reported)
          or on (job, incident, severity) (job:dnslb_incident:open{severity="warning"}
          and on (job, incident) instance:dnslb_incident:reported)
          or on (job, incident) (job:dnslb_incident:open{scope!="instance"}
          and on (job) (up{job=~".*dnslb.*"} or present_over_time(dnslb_lease_held[1h]))
          unless on (job) instance:dnslb_reporter:present)
          or on (job, incident) (job:dnslb_incident:open{scope="instance"}
          and on (job, instance) (up{job=~".*dnslb.*"} == 0
          or time() - dnslb_start_time_seconds < 30))

      # The same, with texts that are true now. `headline` replaces a rule's own summary once the
      # incident has changed or recovered, or while nothing reports it. The value is the time, so
      # that `topk` skips the older texts that remain visible after a restart of Prometheus.
      - record: job:dnslb_incident:described
        expr: >-
          time() * (job:dnslb_incident:open
          * on (job, incident) group_left (headline, cause, impact) topk by (job, incident) (1,
          label_replace(dnslb_incident_update, "incident", "$1", "id", "(.*)"))
          or on (job, incident, severity) label_replace(
          job:dnslb_incident:open and on (job, incident) instance:dnslb_incident:reported,
          "cause", "When it began: $1", "cause", "(.+)")
          or on (job, incident, severity) label_replace(label_replace(
          label_join(job:dnslb_incident:open, "headline", " (", "title", "subject"),
          "headline", "State unknown: $1)", "headline", "(.*)"),
          "cause", "Nothing reports it now. When it began: $1", "cause", "(.*)"))

      # Absent if a leader exists but is not scraped; see DnslbWriterNotScraped. It stays while all
      # instances are down.
      - record: job:dnslb_leaderless:present
        expr: >-
          max by (job) (dnslb_lease_held) == 0
          and (max by (job) (dnslb_lease_held offset 10s) == 0 or job:dnslb_leaderless:present)
          and min by (job) (dnslb_dry_run) == 0
          unless max by (job) (dnslb_leader_known) > max by (job) (dnslb_leader)
          or job:dnslb_leaderless:present and max by (job) (up{job=~".*dnslb.*"}) == 0

      # The warnings that use the leader's metrics keep firing until one has led for a minute.
      - record: job:dnslb_warning:unconfirmed
        expr: >-
          group without (alertname, alertstate, severity) (label_replace(
          ALERTS{alertstate="firing",
          alertname=~"Dnslb(HalfDown|ChangeWaits|ZoneNotRead|ServerLags|Unverified)", incident=""},
          "rule", "$1", "alertname", "(.*)"))
          and on (job) up{job=~".*dnslb.*"}
          unless on (job) (min_over_time(dnslb_lease_held[1m]) == 1
          unless min_over_time(up{job=~".*dnslb.*"}[1m]) == 0)

      # The leaders in a split brain. One that cannot be scraped may still be writing.
      - record: instance:dnslb_rival_leader:present
        expr: >-
          (group by (job, instance) (dnslb_lease_held == 1)
          or instance:dnslb_rival_leader:present and on (job, instance) up{job=~".*dnslb.*"} == 0)
          and on (job) ALERTS{alertname="DnslbTwoMayWrite"}

      - alert: DnslbGone
        expr: >-
          max by (job) (up{job=~".*dnslb.*", job!~".*agent.*"}) == 0
          or (absent(dnslb_build_info) unless on () up{job=~".*dnslb.*", job!~".*agent.*"} == 0)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: All instances of {{ or $labels.job "dnslb" }} are down or cannot be scraped
          description: DNS records are unchanged, but failed endpoints may not be withdrawn.
          runbook: >-
            On each host, find out why with `journalctl -u dnslb`, and run `systemctl start dnslb`.
            If `dnslbctl status` responds, check the scrape target instead.
          manual: "docs/operations/troubleshooting.md#dnslb-is-not-running"

      - alert: DnslbInstanceGone
        expr: up{job=~".*dnslb.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is down or cannot be scraped"
          description: "{{ $labels.job }} has lost an instance, or Prometheus cannot reach it."
          runbook: >-
            On its host, run `systemctl status dnslb` and `journalctl -u dnslb`; in Kubernetes,
            `kubectl describe pod` and `kubectl logs`. With Raft, `dnslbctl members` on another
            member shows when it was last seen.
          manual: "docs/operations/troubleshooting.md#dnslb-is-not-running"

      # An incident can stay open for two minutes after a leader returns. The last part covers a
      # missing leader that no instance reports.
      - alert: DnslbNobodyMayWrite
        expr: >-
          topk by (job) (1, max by (job, headline, cause) (
          job:dnslb_incident:described{severity="critical",
          kind=~"raft-no-leader|kubernetes|lease-state|lease-stuck"}
          and on (job) (present_over_time(job:dnslb_leaderless:present[150s])
          or dnslb_incident{kind=~"raft-no-leader|kubernetes|lease-state|lease-stuck"}
          and on (job, instance) dnslb_lease_held == 1)))
          or on (job) (job:dnslb_leaderless:present
          unless on (job) present_over_time(instance:dnslb_reporter:present[1m])
          unless on (job)
          job:dnslb_incident:open{scope="instance", severity="critical", kind!="crash-loop"})
        labels: {severity: critical, headline: "", cause: ""}
        annotations:
          summary: >-
            {{ with $labels.headline }}{{ . }} in {{ $labels.job }}{{ else }}{{ $labels.job }} has
            no leader that can update DNS{{ end }}
          description: >-
            {{ if not $labels.headline }}DNS records are unchanged, and failed endpoints are not
            withdrawn. {{ end }}{{ $labels.cause }}
          runbook: >-
            Run `dnslbctl status` for the reason. With Raft, `dnslbctl members` lists the
            unreachable members; start them or fix the network. If they are permanently lost, see
            docs/operations/disaster-recovery.md. With a Kubernetes Lease, check the API server and
            the Role; see docs/install/kubernetes.md.
          manual: "docs/operations/troubleshooting.md#no-leader"

      # A follower that is cut off from a working cluster cannot tell what clients get.
      - alert: DnslbClientsAffected
        expr: >-
          topk by (job, incident) (1,
          max by (job, incident, title, subject, headline, cause, impact) (
          job:dnslb_incident:described{severity="critical"}
          and on (job, incident) (ALERTS{alertname="DnslbClientsAffected"}
          or label_replace(dnslb_incident_worsened, "incident", "$1", "id", "(.*)"))
          unless (job:dnslb_incident:described{
          kind=~"raft-no-leader|kubernetes|lease-state|lease-stuck"}
          unless on (job) ALERTS{alertname="DnslbNobodyMayWrite"})))
        labels: {severity: critical, title: "", subject: "", headline: "", cause: "", impact: ""}
        annotations:
          summary: >-
            {{ if match "^(Recovered|State unknown): " $labels.headline }}{{ $labels.headline }} in
            {{ $labels.job }}{{ else }}An open incident in {{ $labels.job }} has begun to affect
            clients:
            {{ with $labels.headline }}{{ . }}{{ else }}{{ $labels.title }}{{ if ne $labels.subject
            "dnslb" }} ({{ $labels.subject }}){{ end }}{{ end }}{{ end }}
          description: "{{ with $labels.impact }}Impact: {{ . }}. {{ end }}{{ $labels.cause }}"
          runbook: Run `dnslbctl status` to see the addresses, the obstacle and the next step.
          manual: "docs/concepts.md#the-guarantee"

      - alert: DnslbWriterNotScraped
        expr: max by (job) (dnslb_leader_known) > max by (job) (dnslb_leader)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The leader of {{ $labels.job }} is not being scraped
          description: >-
            Failover still works, and the followers report the leader's incidents. The other alerts
            that use the leader's metrics cannot fire.
          runbook: >-
            Find the leader with `dnslbctl members`. Make its metrics port reachable (settings
            `listen` and `port`), and add it to the targets of this job.
          manual: "docs/install/README.md#prometheus-and-grafana"

      - alert: DnslbTwoMayWrite
        expr: >-
          sum by (job) (dnslb_lease_held) > 1
          or sum by (job) (instance:dnslb_rival_leader:present) > 1
          and on (job) ALERTS{alertname="DnslbTwoMayWrite", alertstate="firing"}
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} instances of {{ $labels.job }} hold the leader lease (split brain)"
          description: Separate clusters or single instances are running where there should be one.
          runbook: >-
            Run `dnslbctl members` on each host. Instances that do not list each other belong to
            different clusters, or use different Kubernetes Leases. Stop the unintended one, and
            remove it from this job's targets or restart it as a member.
          manual: "docs/concepts.md#ownership-marker-and-fencing"

      - alert: DnslbMayNotWriteYet
        expr: >-
          topk by (job, incident) (1,
          max by (job, incident, headline, cause, kind) (
          job:dnslb_incident:described{severity="critical", kind="gate-closed"}))
        labels: {severity: critical, headline: "", cause: ""}
        annotations:
          summary: >-
            {{ with $labels.headline }}{{ . }} in {{ $labels.job }}{{ else }}{{ $labels.job }} is
            waiting for agent reports before it updates DNS{{ end }}
          description: >-
            {{ if not $labels.headline }}After startup or a long stall, enough agents must report
            first. Until then, failed endpoints are not withdrawn. {{ end }}{{ $labels.cause }}
          runbook: Run `dnslbctl status` to see which agents have not reported, and check them.
          manual: "docs/reference/alerts.md#{{ $labels.kind }}"

      - alert: DnslbFailoverBlocked
        expr: >-
          topk by (job, incident) (1,
          max by (job, incident, headline, cause, kind, subject) (
          job:dnslb_incident:described{severity="critical", kind="failover-blocked"}))
        labels: {severity: critical, headline: "", cause: ""}
        annotations:
          summary: >-
            {{ with $labels.headline }}{{ . }} in {{ $labels.job }}{{ else }}{{ $labels.subject }}
            cannot fail over ({{ $labels.job }}){{ end }}
          description: >-
            {{ if not $labels.headline }}A failed address is still in DNS, or the health of a whole
            name is unknown. {{ end }}{{ $labels.cause }}
          runbook: Run `dnslbctl status` to see the addresses, the obstacle and the next step.
          manual: "docs/reference/alerts.md#{{ $labels.kind }}"

      # This rule and the next select the kinds that have no rule of their own.
      - alert: DnslbNeedsSomebody
        expr: >-
          topk by (job, incident) (1,
          max by (job, incident, headline, cause, scope, instance, kind, title, subject) (
          job:dnslb_incident:described{severity="critical",
          kind!~"outage|all-down|held-withdrawal|no-quorum-of-agents|server-silent|zone-.*",
          kind!~"frozen|failover-blocked|gate-closed",
          kind!~"raft-no-leader|kubernetes|lease-state|lease-stuck"}))
        labels: {severity: critical, headline: "", cause: "", scope: "", instance: ""}
        annotations:
          summary: >-
            {{ with $labels.headline }}{{ . }} in {{ $labels.job }}{{ else }}{{ if ne
            $labels.subject "dnslb" }}{{ $labels.subject }}: {{ end }}{{ $labels.title }}
            ({{ $labels.job }}){{ end }}
          description: First reported by {{ $labels.instance }}. {{ $labels.cause }}
          runbook: >-
            Run `dnslbctl status`{{ if eq $labels.scope "instance" }} on the host of
            {{ $labels.instance }}{{ end }} to see each alert and its next step.
          manual: "docs/reference/alerts.md#{{ $labels.kind }}"

      - alert: DnslbWarns
        expr: >-
          topk by (job, incident) (1,
          max by (job, incident, headline, cause, scope, instance, kind, title, subject) (
          job:dnslb_incident:described{severity="warning",
          kind!~"unknown|agent-silent|agent-suspect|drift|rival-writer|not-published|unstable",
          kind!~"held-(first-contact|wildcard|configuration|drift)"}))
        labels: {severity: warning, headline: "", cause: "", scope: "", instance: ""}
        annotations:
          summary: >-
            {{ with $labels.headline }}{{ . }} in {{ $labels.job }}{{ else }}{{ if ne
            $labels.subject "dnslb" }}{{ $labels.subject }}: {{ end }}{{ $labels.title }}
            ({{ $labels.job }}){{ end }}
          description: First reported by {{ $labels.instance }}. {{ $labels.cause }}
          runbook: >-
            Run `dnslbctl status`{{ if eq $labels.scope "instance" }} on the host of
            {{ $labels.instance }}{{ end }} to see each warning and its next step.
          manual: "docs/reference/alerts.md#{{ $labels.kind }}"

      # A follower is cut off from a cluster that still has a leader, or alone sees a name down.
      # Losing that follower or the leader does not end it.
      - alert: DnslbStandbyWarns
        expr: >-
          group by (job, instance, kind, title) (
          dnslb_incident{severity="critical",
          kind=~"raft-no-leader|kubernetes|lease-state|lease-stuck"}
          or (dnslb_alerts{severity="critical", kind=~"outage|all-down"}
          and dnslb_alerts offset 1m
          unless on (job) job:dnslb_incident:open{severity="critical"}))
          and on (job, instance) dnslb_lease_held == 0
          and on (job) dnslb_leader_known == 1
          unless on (job) (present_over_time(job:dnslb_leaderless:present[150s])
          or ALERTS{alertname="DnslbNobodyMayWrite"})
          or group by (job, instance, kind, title) (
          ALERTS{alertname="DnslbStandbyWarns"} and on (job, instance, kind) dnslb_incident
          or ALERTS{alertname="DnslbStandbyWarns"} and on (job, instance)
          (up{job=~".*dnslb.*"} == 0 or time() - dnslb_start_time_seconds < 30))
        labels: {severity: warning}
        annotations:
          summary: "Only the follower {{ $labels.instance }} reports: {{ $labels.title }}"
          description: >-
            The installation has a leader, but this instance may be unable to take over. The usual
            cause is its own network.
          runbook: Run `dnslbctl status` on its host to see each alert and its next step.
          manual: "docs/reference/alerts.md#{{ $labels.kind }}"

      - alert: DnslbOutage
        expr: >-
          topk by (job, incident) (1,
          max by (job, incident, headline, cause, kind, subject) (
          job:dnslb_incident:described{severity="critical", kind="outage"}))
        labels: {severity: critical, headline: "", cause: ""}
        annotations:
          summary: >-
            {{ with $labels.headline }}{{ . }} in {{ $labels.job }}{{ else }}An outage of
            {{ $labels.subject }} requires action ({{ $labels.job }}){{ end }}
          description: >-
            {{ if not $labels.headline }}Failed endpoints have taken a name down, or their
            withdrawal is held. {{ end }}{{ $labels.cause }}
          runbook: >-
            Run `dnslbctl status` to see how many endpoints failed, which were withdrawn, and the
            command to run next.
          manual: "docs/reference/alerts.md#{{ $labels.kind }}"

      - alert: DnslbAllDown
        expr: >-
          topk by (job, incident) (1,
          max by (job, incident, headline, cause, kind, subject) (
          job:dnslb_incident:described{severity="critical", kind="all-down"}))
        labels: {severity: critical, headline: "", cause: ""}
        annotations:
          summary: >-
            {{ with $labels.headline }}{{ . }} in {{ $labels.job }}{{ else }}No endpoint of
            {{ $labels.subject }} is healthy ({{ $labels.job }}){{ end }}
          description: >-
            {{ if not $labels.headline }}The `when-all-down` setting determines which addresses are
            published. {{ end }}{{ $labels.cause }}
          runbook: >-
            `dnslbctl endpoints` shows the votes, and `dnslbctl why NAME` explains what is
            published. If the health checks are wrong, run `dnslbctl force-up ENDPOINT --reason
            REASON --for 1h`.
          manual: "docs/reference/alerts.md#{{ $labels.kind }}"

      # Once it fires, neither further failures nor unknown health end it.
      - alert: DnslbHalfDown
        expr: >-
          count by (job) (
          dnslb_lb_dead_endpoints * 2 >= etcdcontroller_lb_total_endpoints
          and etcdcontroller_lb_healthy_endpoints > 0
          unless dnslb_lb_maintenance_end_timestamp_seconds
          and on (job, instance) dnslb_lease_held == 1) > 0
          unless on (job) (dnslb_outages{severity="critical"}
          and on (job, instance) dnslb_lease_held == 1) > 0
          or group by (job) ((dnslb_lb_dead_endpoints * 2 >= etcdcontroller_lb_total_endpoints > 0
          or etcdcontroller_lb_healthy_endpoints * 2 <= etcdcontroller_lb_total_endpoints
          and on (job, instance) dnslb_verdicts{verdict="unknown"} > 0)
          unless dnslb_lb_maintenance_end_timestamp_seconds
          and on (job, instance) dnslb_lease_held == 1
          and on (job) ALERTS{alertname="DnslbHalfDown", alertstate="firing"})
          or group without (rule) (job:dnslb_warning:unconfirmed{rule="DnslbHalfDown"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A load balancer of {{ $labels.job }} has lost at least half of its endpoints
          description: >-
            Any remaining endpoints carry all traffic. Drains and maintenance do not count.
          runbook: Run `dnslbctl endpoints` to see which endpoints are down and why.
          manual: "docs/reference/alerts.md#degraded"

      # A name's repeated outages are critical, and fire DnslbNeedsSomebody.
      - alert: DnslbServerUnstable
        expr: >-
          topk by (job, incident) (1,
          max by (job, incident, headline, cause, kind, subject) (
          job:dnslb_incident:described{severity="warning", kind="unstable"}))
        labels: {severity: warning, headline: "", cause: ""}
        annotations:
          summary: >-
            {{ with $labels.headline }}{{ . }} in {{ $labels.job }}{{ else }}The server
            {{ $labels.subject }} is unstable ({{ $labels.job }}){{ end }}
          description: >-
            {{ if not $labels.headline }}It keeps failing and recovering, so some clients may get
            errors. {{ end }}{{ $labels.cause }}
          runbook: >-
            Check the server's load and logs. If the other servers can carry its traffic, run
            `dnslbctl drain ADDRESS --reason unstable`.
          manual: "docs/reference/alerts.md#{{ $labels.kind }}"

      - alert: DnslbKnowsNothing
        expr: >-
          topk by (job, incident) (1,
          max by (job, incident, headline, cause, kind, subject) (
          job:dnslb_incident:described{severity="warning", kind="unknown"}))
        labels: {severity: warning, headline: "", cause: ""}
        annotations:
          summary: >-
            {{ with $labels.headline }}{{ . }} in {{ $labels.job }}{{ else }}The health of
            {{ $labels.subject }} is unknown ({{ $labels.job }}){{ end }}
          description: >-
            {{ if not $labels.headline }}Too few agents agree, so failed endpoints are not
            withdrawn. {{ end }}{{ $labels.cause }}
          runbook: Run `dnslbctl status` to see the cause and the affected names.
          manual: "docs/reference/alerts.md#{{ $labels.kind }}"

      - alert: DnslbHolds
        expr: >-
          topk by (job, incident) (1,
          max by (job, incident, headline, cause, kind, subject) (
          job:dnslb_incident:described{severity="critical", kind="held-withdrawal"}))
        labels: {severity: critical, headline: "", cause: ""}
        annotations:
          summary: >-
            {{ with $labels.headline }}{{ . }} in {{ $labels.job }}{{ else }}A withdrawal from
            {{ $labels.subject }} is awaiting approval ({{ $labels.job }}){{ end }}
          description: >-
            {{ if not $labels.headline }}Unhealthy endpoints stay in DNS while the change is
            held. {{ end }}{{ $labels.cause }}
          runbook: >-
            Review the changes with `dnslbctl changes`. Apply one with `dnslbctl approve ID`, or
            reject it with `dnslbctl drop ID`.
          manual: "docs/reference/alerts.md#{{ $labels.kind }}"

      - alert: DnslbAsks
        expr: >-
          topk by (job, incident) (1,
          max by (job, incident, headline, cause, kind, subject) (
          job:dnslb_incident:described{severity="warning",
          kind=~"held-(first-contact|wildcard|configuration)"}))
        labels: {severity: warning, headline: "", cause: ""}
        annotations:
          summary: >-
            {{ with $labels.headline }}{{ . }} in {{ $labels.job }}{{ else }}A change to
            {{ $labels.subject }} is awaiting approval ({{ $labels.job }}){{ end }}
          description: >-
            {{ if not $labels.headline }}A change would overwrite an unmanaged record or shadow a
            wildcard, or the leader's configuration differs from the active one. The affected
            records are unchanged. {{ end }}{{ $labels.cause }}
          runbook: >-
            Review the changes with `dnslbctl changes`. Apply one with `dnslbctl approve ID`, or
            reject it with `dnslbctl drop ID`.
          manual: "docs/reference/alerts.md#{{ $labels.kind }}"

      - alert: DnslbDrift
        expr: >-
          topk by (job, incident) (1,
          max by (job, incident, headline, cause, kind, subject) (
          job:dnslb_incident:described{severity="warning", kind=~"drift|rival-writer|held-drift"}))
        labels: {severity: warning, headline: "", cause: ""}
        annotations:
          summary: >-
            {{ with $labels.headline }}{{ . }} in {{ $labels.job }}{{ else }}Something other than
            dnslb has changed {{ $labels.subject }} ({{ $labels.job }}){{ end }}
          description: >-
            {{ if not $labels.headline }}The records in DNS differ from the desired records (drift).
            {{ end }}{{ $labels.cause }}
          runbook: >-
            Run `dnslbctl status` to see the records, and find what else writes to them. If the
            correction is held, apply it with `dnslbctl approve ID`.
          manual: "docs/reference/alerts.md#{{ $labels.kind }}"

      - alert: DnslbChangeWaits
        expr: >-
          max by (job) (time() - dnslb_change_oldest_timestamp_seconds{state!="held"}
          and on (job, instance) dnslb_lease_held == 1) > 600
          unless on (job) max by (job) (dnslb_paused) > 0
          or group without (rule) (job:dnslb_warning:unconfirmed{rule="DnslbChangeWaits"})
        labels: {severity: warning}
        annotations:
          summary: A DNS change in {{ $labels.job }} has been pending for over ten minutes
          description: The change needs no approval, but has not reached DNS.
          runbook: Run `dnslbctl changes` to see what it is waiting for.
          manual: "docs/operations/troubleshooting.md#dns-is-wrong-now"

      - alert: DnslbAgentsWithoutMajority
        expr: >-
          topk by (job, incident) (1,
          max by (job, incident, headline, cause, kind) (
          job:dnslb_incident:described{severity="critical", kind="no-quorum-of-agents"}))
        labels: {severity: critical, headline: "", cause: ""}
        annotations:
          summary: >-
            {{ with $labels.headline }}{{ . }} in {{ $labels.job }}{{ else }}At least half of the
            agents of {{ $labels.job }} are not reporting{{ end }}
          description: >-
            {{ if not $labels.headline }}Without a majority of agents, endpoint health is unknown.
            No endpoint is withdrawn or restored. {{ end }}{{ $labels.cause }}
          runbook: >-
            Run `dnslbctl status` to see which agents are affected. Restart them or fix their
            connection.
          manual: "docs/reference/alerts.md#{{ $labels.kind }}"

      - alert: DnslbAgentSilent
        expr: >-
          topk by (job, incident) (1,
          max by (job, incident, headline, cause, kind, subject) (
          job:dnslb_incident:described{severity="warning", kind="agent-silent"}))
        labels: {severity: warning, headline: "", cause: ""}
        annotations:
          summary: >-
            {{ with $labels.headline }}{{ . }} in {{ $labels.job }}{{ else }}Agent
            {{ $labels.subject }} is not reporting ({{ $labels.job }}){{ end }}
          description: >-
            {{ if not $labels.headline }}Redundancy is reduced. Failover works as long as a majority
            of agents report. {{ end }}{{ $labels.cause }}
          runbook: >-
            Run `dnslbctl status` to see which agents are affected, then `systemctl status
            dnslb-agent` on their hosts.
          manual: "docs/reference/alerts.md#{{ $labels.kind }}"

      - alert: DnslbAgentSuspect
        expr: >-
          topk by (job, incident) (1,
          max by (job, incident, headline, cause, kind, subject, agent) (label_replace(
          job:dnslb_incident:described{severity="warning", kind="agent-suspect"},
          "agent", "$1", "subject", "(.*)")))
        labels: {severity: warning, headline: "", cause: ""}
        annotations:
          summary: >-
            {{ with $labels.headline }}{{ . }} in {{ $labels.job }}{{ else }}Agent
            {{ $labels.subject }} is unreliable ({{ $labels.job }}){{ end }}
          description: >-
            {{ if not $labels.headline }}It alone reports most endpoints down, or all its checks are
            inconclusive. The usual cause is its own network. {{ end }}{{ $labels.cause }}
          runbook: >-
            Run `dnslbctl endpoints` to see its votes, and check its connectivity to the endpoints.
          manual: "docs/reference/alerts.md#{{ $labels.kind }}"

      - alert: DnslbServerDown
        expr: >-
          topk by (job, incident) (1,
          max by (job, incident, headline, cause, kind, subject) (
          job:dnslb_incident:described{severity="critical", kind="server-silent"}))
        labels: {severity: critical, headline: "", cause: ""}
        annotations:
          summary: >-
            {{ with $labels.headline }}{{ . }} in {{ $labels.job }}{{ else }}The DNS server
            {{ $labels.subject }} is not responding ({{ $labels.job }}){{ end }}
          description: >-
            {{ if not $labels.headline }}Clients may be affected too. Records cannot be updated, so
            failed endpoints are not withdrawn. {{ end }}{{ $labels.cause }}
          runbook: >-
            Run `dnslbctl status` to identify the server. Start it or fix the network; dnslb resumes
            automatically.
          manual: "docs/reference/alerts.md#{{ $labels.kind }}"

      - alert: DnslbProviderFails
        expr: >-
          topk by (job, incident) (1,
          max by (job, incident, headline, cause, kind) (
          job:dnslb_incident:described{severity="critical", kind=~"zone-.*", kind!="zone-error"}))
        labels: {severity: critical, headline: "", cause: ""}
        annotations:
          summary: >-
            {{ with $labels.headline }}{{ . }} in {{ $labels.job }}{{ else }}{{ $labels.job }}
            cannot read or update its zones{{ end }}
          description: >-
            {{ if not $labels.headline }}DNS records are unchanged, and failed endpoints are not
            withdrawn. {{ end }}{{ $labels.cause }}
          runbook: >-
            `dnslbctl status` shows the provider's error, and `dnslb check provider --config FILE`
            tests the provider. After the fix, run `dnslbctl sync` to retry immediately.
          manual: "docs/reference/alerts.md#{{ $labels.kind }}"

      - alert: DnslbZoneFails
        expr: >-
          topk by (job, incident) (1,
          max by (job, incident, headline, cause, zone) (label_replace(
          job:dnslb_incident:described{severity="critical", kind="zone-error"},
          "zone", "$1", "subject", "(.*)")))
        labels: {severity: critical, headline: "", cause: ""}
        annotations:
          summary: >-
            {{ with $labels.headline }}{{ . }} in {{ $labels.job }}{{ else }}Zone {{ $labels.zone }}
            cannot be read or updated ({{ $labels.job }}){{ end }}
          description: >-
            {{ if not $labels.headline }}Its records are unchanged, and failed endpoints are not
            withdrawn. {{ end }}{{ $labels.cause }}
          runbook: >-
            `dnslbctl status` shows the provider's error, and `dnslb check provider --config FILE`
            tests the provider. After the fix, run `dnslbctl sync` to retry immediately.
          manual: "docs/reference/alerts.md#zone-error"

      - alert: DnslbZoneNotRead
        expr: >-
          (time() - dnslb_zone_last_read_timestamp_seconds) > 3600
          and on (job, instance) dnslb_lease_held == 1
          or group without (rule) (job:dnslb_warning:unconfirmed{rule="DnslbZoneNotRead"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Zone {{ $labels.zone }} has not been read for over an hour
          description: Changes made outside dnslb (drift) are not being detected.
          runbook: Run `dnslbctl status` for the reason, and `dnslbctl sync` to read the zone now.
          manual: "docs/reference/alerts.md#zone-error"

      # Also fires for a long lag that dnslb does not warn of, as with an auto-detected server.
      - alert: DnslbServerLags
        expr: >-
          topk by (job, incident) (1,
          max by (job, incident, headline, cause, zone, server) (label_replace(label_replace(
          job:dnslb_incident:described{severity="warning", kind="not-published"},
          "zone", "$1", "subject", "(.*?)(?: at .*)?"), "server", "$1", "subject", ".* at (.*)")))
          or (group by (job, zone, server) (dnslb_zone_server_lag_seconds > 180
          and on (job, instance) dnslb_lease_held == 1)
          unless on (job) dnslb_attention_rows{kind="not-published", severity="warning"}
          unless on (job) job:dnslb_incident:open{kind="not-published"})
          or group without (rule) (job:dnslb_warning:unconfirmed{rule="DnslbServerLags"})
        labels: {severity: warning, headline: "", cause: ""}
        annotations:
          summary: >-
            {{ with $labels.headline }}{{ . }} in {{ $labels.job }}{{ else }}Name server
            {{ $labels.server }} is serving stale records for {{ $labels.zone }}{{ end }}
          description: >-
            {{ if not $labels.headline }}Clients that query it may get outdated addresses.
            {{ end }}{{ $labels.cause }}
          runbook: >-
            `dnslbctl changes` lists the changes that are applied but not yet published. Check zone
            transfers to that server. dnslb keeps updating the zone meanwhile.
          manual: "docs/reference/alerts.md#not-published"

      - alert: DnslbUnverified
        expr: >-
          max by (job, zone) (dnslb_zone_unverified
          and on (job, instance) dnslb_lease_held == 1) > 0
          or group without (rule) (job:dnslb_warning:unconfirmed{rule="DnslbUnverified"})
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: DNS updates for {{ $labels.zone }} cannot be verified
          description: None of the zone's name servers can be queried.
          runbook: >-
            Run `dnslbctl status` for the reason. Set `verify-servers` to reachable name servers, or
            to `off`.
          manual: "docs/reference/alerts.md#not-verified"

      - alert: DnslbFrozen
        expr: >-
          topk by (job, incident) (1,
          max by (job, incident, headline, cause, lb) (label_replace(
          job:dnslb_incident:described{severity="critical", kind="frozen"},
          "lb", "$1", "subject", "(.*)")))
        labels: {severity: critical, headline: "", cause: ""}
        annotations:
          summary: >-
            {{ with $labels.headline }}{{ . }} in {{ $labels.job }}{{ else }}Load balancer
            {{ $labels.lb }} is frozen by an error{{ end }}
          description: >-
            {{ if not $labels.headline }}Its configuration is invalid or its evaluation failed, so
            its records are not updated. Other load balancers are not affected.
            {{ end }}{{ $labels.cause }}
          runbook: >-
            Run `dnslbctl why {{ $labels.lb }}` to see the error. Fix a configuration error and
            reload. Otherwise, save the journal and run `systemctl restart dnslb` to retry.
          manual: "docs/reference/alerts.md#frozen"

      - alert: DnslbPausedLong
        expr: >-
          max by (job) (dnslb_paused) > 0
          or group by (job) (ALERTS{alertname="DnslbPausedLong", alertstate="firing"})
          and max by (job) (up{job=~".*dnslb.*"}) == 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: DNS updates in {{ $labels.job }} have been paused for two hours
          description: Paused records are not updated, even if endpoints fail.
          runbook: >-
            `dnslbctl overrides` shows who paused them and why. Run `dnslbctl resume` to resume
            updates.
          manual: "docs/reference/alerts.md#paused"

      - alert: DnslbLeadersChange
        expr: >-
          changes(max by (job) (dnslb_term and on (job, instance) dnslb_lease_held == 1)[15m:]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} had {{ $value }} leader changes in 15 minutes"
          description: >-
            Heartbeats or Lease renewals are late. DNS updates stop briefly at each leader change.
          runbook: >-
            `dnslbctl events` shows when. Check disk and network latency. With Raft, set
            raft-profile = "wan" on all members; with a Lease, check the API server's latency.
          manual: "docs/reference/alerts.md#raft-slow"

      - alert: DnslbStalls
        expr: increase(dnslb_loop_stalls_total[10m]) > 20
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The event loop of {{ $labels.instance }} stalls frequently
          description: Stalls delay failover, especially those of 2 seconds or more.
          runbook: >-
            `dnslbctl events` shows when. The host is short of CPU or has a slow disk; add resources
            or move the instance.
          manual: "docs/reference/alerts.md#checks-late"

      - alert: DnslbEtcdFails
        expr: increase(etcdcontroller_errors_etcd[10m]) > 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} had {{ $value }} etcd errors in 10 minutes"
          description: The last health reports remain in use until they expire.
          runbook: "`dnslbctl status` shows the error. Check etcd with `etcdctl endpoint health`."
          manual: "docs/reference/alerts.md#etcd"

      - alert: DnslbRefusesClients
        expr: sum by (job, instance, listener) (rate(dnslb_refused_total[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} is rejecting requests on its {{ $labels.listener }} listener
          description: A client is sending too many requests, or invalid ones.
          runbook: >-
            Enable `debug` to log the clients, and block them from that port. `dnslbctl status`
            still works.
          manual: "docs/operations/security.md"
