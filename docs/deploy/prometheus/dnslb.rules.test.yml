# promtool test rules dnslb.rules.test.yml
#
# Tests when each alert fires and when it must not. Job a is healthy, job b has problems, and job c
# has no agents.
rule_files: [dnslb.rules.yml]
evaluation_interval: 1m

tests:
  - name: nothing is scraped
    interval: 1m
    input_series:
      - {series: 'up{job="dnslb-b", instance="b1"}', values: "0x10"}
      - {series: 'up{job="dnslb-agents", instance="x1"}', values: "0x10"}
      - {series: 'up{job="other", instance="o1"}', values: "0x10"}
      - {series: 'up{job="dnslb-a", instance="a1"}', values: "1x10"}
    alert_rule_test:
      - eval_time: 1m
        alertname: DnslbGone
      - eval_time: 2m
        alertname: DnslbGone
        exp_alerts:
          - exp_labels: {severity: critical, job: dnslb-b}
            exp_annotations:
              summary: All instances of dnslb-b are down or cannot be scraped
              description: DNS records are unchanged, but failed endpoints may not be withdrawn.
              runbook: >-
                On each host, find out why with `journalctl -u dnslb`, and run `systemctl start
                dnslb`. If `dnslbctl status` responds, check the scrape target instead.
              manual: docs/operations/troubleshooting.md#dnslb-is-not-running
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", alertname="DnslbInstanceGone"}
        eval_time: 5m
        exp_samples:
          - value: 1
            labels: >-
              ALERTS{alertname="DnslbInstanceGone", alertstate="firing", instance="b1",
              job="dnslb-b", severity="warning"}
          - value: 1
            labels: >-
              ALERTS{alertname="DnslbInstanceGone", alertstate="firing", instance="x1",
              job="dnslb-agents", severity="warning"}

  - name: dnslb is not a scrape target
    interval: 1m
    input_series:
      - {series: 'up{job="other", instance="o1"}', values: "1x10"}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="DnslbGone"}', value: 1}

  - name: one installation is healthy and the other has problems
    interval: 1m
    input_series:
      - {series: 'dnslb_build_info{job="a", instance="a1"}', values: "1x140"}
      - {series: 'dnslb_lease_held{job="a", instance="a1"}', values: "1x140"}
      - {series: 'dnslb_lease_held{job="a", instance="a2"}', values: "0x140"}
      - {series: 'dnslb_leader_known{job="a", instance="a1"}', values: "1x140"}
      - {series: 'dnslb_leader{job="a", instance="a1"}', values: "1x140"}
      - {series: 'dnslb_gate_closed{job="a", instance="a1"}', values: "1x4 0x136"}
      - {series: 'dnslb_dry_run{job="a", instance="a1"}', values: "0x140"}
      - {series: 'dnslb_attention_rows{job="a", instance="a1", kind="degraded", severity="info"}', values: "7x140"}
      - {series: 'dnslb_attention_rows{job="a", instance="a1", kind="raft-silent", severity="warning"}', values: "1x10"}
      - {series: 'dnslb_loadbalancers{job="a", instance="a1", state="down"}', values: "0x140"}
      - {series: 'dnslb_loadbalancers{job="a", instance="a1", state="unknown"}', values: "0x140"}
      - {series: 'dnslb_loadbalancers{job="a", instance="a1", state="degraded"}', values: "3x140"}
      - {series: 'dnslb_lb_dead_endpoints{job="a", instance="a1", lb="www"}', values: "1x140"}
      - {series: 'etcdcontroller_lb_healthy_endpoints{job="a", instance="a1", lb="www"}', values: "2x140"}
      - {series: 'etcdcontroller_lb_total_endpoints{job="a", instance="a1", lb="www"}', values: "3x140"}
      - {series: 'dnslb_change_oldest_timestamp_seconds{job="a", instance="a1", state="pending"}', values: "0+60x140"}
      - {series: 'dnslb_change_oldest_timestamp_seconds{job="a", instance="a1", state="held"}', values: "0x140"}
      - {series: 'etcdcontroller_agents_up{job="a", instance="a1"}', values: "3x140"}
      - {series: 'etcdcontroller_agents_down{job="a", instance="a1"}', values: "0x140"}
      - {series: 'etcdcontroller_agents_total{job="a", instance="a1"}', values: "3x140"}
      - {series: 'dnslb_lease_held{job="c", instance="c1"}', values: "1x140"}
      - {series: 'etcdcontroller_agents_up{job="c", instance="c1"}', values: "0x140"}
      - {series: 'etcdcontroller_agents_total{job="c", instance="c1"}', values: "0x140"}
      - {series: 'dnslb_agent_suspect{job="a", instance="a1", agent="x"}', values: "0x140"}
      - {series: 'dnslb_zone_failures{job="a", instance="a1", zone="z"}', values: "3x140"}
      - {series: 'dnslb_zone_down{job="a", instance="a1", zone="z"}', values: "1x140"}
      - {series: 'dnslb_zone_down{job="a", instance="a1", zone="y"}', values: "0x140"}
      - {series: 'dnslb_zone_last_read_timestamp_seconds{job="a", instance="a1", zone="z"}', values: "0+60x140"}
      - {series: 'dnslb_zone_last_read_timestamp_seconds{job="a", instance="a2", zone="z"}', values: "0x140"}
      - {series: 'dnslb_zone_server_lag_seconds{job="a", instance="a1", zone="z", server="s"}', values: "60x140"}
      - {series: 'dnslb_paused{job="a", instance="a1"}', values: "0x140"}
      - {series: 'dnslb_term{job="a", instance="a1"}', values: "4x140"}
      - {series: 'dnslb_loop_stalls_total{job="a", instance="a1"}', values: "0+1x140"}
      - {series: 'etcdcontroller_errors_etcd{job="a", instance="a1"}', values: "0+0.1x140"}
      - {series: 'dnslb_refused_total{job="a", instance="a1", listener="l", reason="r"}', values: "0+6x140"}
      - {series: 'dnslb_build_info{job="b", instance="b1"}', values: "1x140"}
      - {series: 'dnslb_lease_held{job="b", instance="b1"}', values: "0x5 1x135"}
      - {series: 'dnslb_lease_held{job="b", instance="b2"}', values: "0x60 1x80"}
      - {series: 'dnslb_leader_known{job="b", instance="b1"}', values: "0x140"}
      - {series: 'dnslb_leader{job="b", instance="b1"}', values: "0x140"}
      - {series: 'dnslb_gate_closed{job="b", instance="b1"}', values: "1x140"}
      - {series: 'dnslb_dry_run{job="b", instance="b1"}', values: "0x140"}
      - {series: 'dnslb_incident{job="b", instance="b1", id="certificate", kind="certificate", severity="critical"}', values: "2x140"}
      - {series: 'dnslb_incident{job="b", instance="b1", id="released", kind="released", severity="warning"}', values: "1x140"}
      - {series: 'dnslb_incident{job="b", instance="b1", id="held-withdrawal", kind="held-withdrawal", severity="critical"}', values: "1x140"}
      - {series: 'dnslb_incident{job="b", instance="b1", id="held-first-contact", kind="held-first-contact", severity="warning"}', values: "1x140"}
      - {series: 'dnslb_incident{job="b", instance="b1", id="drift", kind="drift", severity="warning"}', values: "1x140"}
      - {series: 'dnslb_incident{job="b", instance="b1", id="gate-closed", kind="gate-closed", severity="critical"}', values: "1x140"}
      - {series: 'dnslb_incident{job="b", instance="b1", id="all-down", kind="all-down", severity="critical"}', values: "1x140"}
      - {series: 'dnslb_incident{job="b", instance="b1", id="no-quorum-of-agents", kind="no-quorum-of-agents", severity="critical"}', values: "1x140"}
      - {series: 'dnslb_incident{job="b", instance="b1", id="zone-error", kind="zone-error", severity="critical"}', values: "1x140"}
      - {series: 'dnslb_incident{job="b", instance="b1", id="unknown", kind="unknown", severity="warning"}', values: "1x140"}
      - {series: 'dnslb_incident{job="b", instance="b1", id="agent-silent", kind="agent-silent", severity="warning"}', values: "1x140"}
      - {series: 'dnslb_incident{job="b", instance="b1", id="agent-suspect", kind="agent-suspect", severity="warning"}', values: "1x140"}
      - {series: 'dnslb_loadbalancers{job="b", instance="b1", state="down"}', values: "1x140"}
      - {series: 'dnslb_loadbalancers{job="b", instance="b1", state="unknown"}', values: "1x140"}
      - {series: 'dnslb_lb_dead_endpoints{job="b", instance="b1", lb="www"}', values: "1x140"}
      - {series: 'etcdcontroller_lb_healthy_endpoints{job="b", instance="b1", lb="www"}', values: "1x140"}
      - {series: 'etcdcontroller_lb_total_endpoints{job="b", instance="b1", lb="www"}', values: "2x140"}
      - {series: 'dnslb_change_oldest_timestamp_seconds{job="b", instance="b1", state="pending"}', values: "0x140"}
      - {series: 'etcdcontroller_agents_up{job="b", instance="b1"}', values: "1x140"}
      - {series: 'etcdcontroller_agents_down{job="b", instance="b1"}', values: "1x140"}
      - {series: 'etcdcontroller_agents_total{job="b", instance="b1"}', values: "2x140"}
      - {series: 'dnslb_agent_suspect{job="b", instance="b1", agent="x"}', values: "1x140"}
      - {series: 'dnslb_zone_failures{job="b", instance="b1", zone="z"}', values: "4x140"}
      - {series: 'dnslb_zone_down{job="b", instance="b1", zone="z"}', values: "1x140"}
      - {series: 'dnslb_zone_down{job="b", instance="b1", zone="y"}', values: "0x140"}
      - {series: 'dnslb_zone_last_read_timestamp_seconds{job="b", instance="b1", zone="z"}', values: "0x140"}
      - {series: 'dnslb_zone_server_lag_seconds{job="b", instance="b1", zone="z", server="s"}', values: "190x140"}
      - {series: 'dnslb_zone_unverified{job="b", instance="b1", zone="z"}', values: "1x140"}
      - {series: 'dnslb_incident{job="b", instance="b1", id="frozen", kind="frozen", severity="critical"}', values: "1x140"}
      - {series: 'dnslb_paused{job="b", instance="b1"}', values: "0x15 1x125"}
      - {series: 'dnslb_term{job="b", instance="b1"}', values: "1+1x140"}
      - {series: 'dnslb_loop_stalls_total{job="b", instance="b1"}', values: "0+3x140"}
      - {series: 'etcdcontroller_errors_etcd{job="b", instance="b1"}', values: "0+2x140"}
      - {series: 'dnslb_refused_total{job="b", instance="b1", listener="l", reason="r"}', values: "0+120x140"}
    promql_expr_test:
      # At first there is no leader, so no alert about DNS fires; later there are two leaders.
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="DnslbNobodyMayWrite", job="b"}', value: 1}
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="DnslbMayNotWriteYet", job="b"}', value: 1}
          - {labels: '{alertname="DnslbWarns", job="b"}', value: 1}
          - {labels: '{alertname="DnslbKnowsNothing", job="b"}', value: 1}
          - {labels: '{alertname="DnslbHolds", job="b"}', value: 1}
          - {labels: '{alertname="DnslbAsks", job="b"}', value: 1}
          - {labels: '{alertname="DnslbDrift", job="b"}', value: 1}
          - {labels: '{alertname="DnslbAgentSilent", job="b"}', value: 1}
          - {labels: '{alertname="DnslbAgentSuspect", job="b"}', value: 1}
          - {labels: '{alertname="DnslbZoneFails", job="b"}', value: 1}
          - {labels: '{alertname="DnslbNeedsSomebody", job="b"}', value: 1}
          - {labels: '{alertname="DnslbAllDown", job="b"}', value: 1}
          - {labels: '{alertname="DnslbAgentsWithoutMajority", job="b"}', value: 1}
          - {labels: '{alertname="DnslbServerLags", job="b"}', value: 1}
          - {labels: '{alertname="DnslbFrozen", job="b"}', value: 1}
          - {labels: '{alertname="DnslbEtcdFails", job="b"}', value: 1}
      - expr: ALERTS{alertstate="firing", alertname="DnslbChangeWaits"}
        eval_time: 14m
        exp_samples:
          - value: 1
            labels: >-
              ALERTS{alertname="DnslbChangeWaits", alertstate="firing", job="b", severity="warning"}
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 138m
        exp_samples:
          - {labels: '{alertname="DnslbTwoMayWrite", job="b"}', value: 1}
          - {labels: '{alertname="DnslbMayNotWriteYet", job="b"}', value: 1}
          - {labels: '{alertname="DnslbNeedsSomebody", job="b"}', value: 1}
          - {labels: '{alertname="DnslbWarns", job="b"}', value: 1}
          - {labels: '{alertname="DnslbAllDown", job="b"}', value: 1}
          - {labels: '{alertname="DnslbHalfDown", job="b"}', value: 1}
          - {labels: '{alertname="DnslbKnowsNothing", job="b"}', value: 1}
          - {labels: '{alertname="DnslbHolds", job="b"}', value: 1}
          - {labels: '{alertname="DnslbAsks", job="b"}', value: 1}
          - {labels: '{alertname="DnslbDrift", job="b"}', value: 1}
          - {labels: '{alertname="DnslbAgentsWithoutMajority", job="b"}', value: 1}
          - {labels: '{alertname="DnslbAgentSilent", job="b"}', value: 1}
          - {labels: '{alertname="DnslbAgentSuspect", job="b"}', value: 1}
          - {labels: '{alertname="DnslbZoneFails", job="b"}', value: 1}
          - {labels: '{alertname="DnslbZoneNotRead", job="b"}', value: 1}
          - {labels: '{alertname="DnslbServerLags", job="b"}', value: 1}
          - {labels: '{alertname="DnslbUnverified", job="b"}', value: 1}
          - {labels: '{alertname="DnslbFrozen", job="b"}', value: 1}
          - {labels: '{alertname="DnslbPausedLong", job="b"}', value: 1}
          - {labels: '{alertname="DnslbLeadersChange", job="b"}', value: 1}
          - {labels: '{alertname="DnslbStalls", job="b"}', value: 1}
          - {labels: '{alertname="DnslbEtcdFails", job="b"}', value: 1}
          - {labels: '{alertname="DnslbRefusesClients", job="b"}', value: 1}

  - name: a follower with a network problem does not page
    interval: 1m
    input_series:
      - {series: 'dnslb_build_info{job="a", instance="a1"}', values: "1x30"}
      - {series: 'dnslb_lease_held{job="a", instance="a1"}', values: "1x30"}
      - {series: 'dnslb_lease_held{job="a", instance="a2"}', values: "0x30"}
      - {series: 'dnslb_dry_run{job="a", instance="a1"}', values: "0x30"}
      - {series: 'dnslb_loadbalancers{job="a", instance="a1", state="down"}', values: "0x30"}
      - {series: 'dnslb_loadbalancers{job="a", instance="a2", state="down"}', values: "40x30"}
      - {series: 'dnslb_attention_rows{job="a", instance="a1", kind="released", severity="warning"}', values: "1x10"}
      - {series: 'dnslb_alerts{job="a", instance="a2", kind="released", severity="warning"}', values: "1x10"}
      - {series: 'dnslb_leader_known{job="a", instance="a1"}', values: "1x30"}
      - {series: 'dnslb_alerts{job="a", instance="a2", kind="all-down", severity="critical"}', values: "_x15 40x15"}
      - {series: 'etcdcontroller_agents_up{job="a", instance="a1"}', values: "3x30"}
      - {series: 'etcdcontroller_agents_up{job="a", instance="a2"}', values: "1x30"}
      - {series: 'etcdcontroller_agents_down{job="a", instance="a2"}', values: "2x30"}
      - {series: 'etcdcontroller_agents_total{job="a", instance="a1"}', values: "3x30"}
      - {series: 'etcdcontroller_agents_total{job="a", instance="a2"}', values: "3x30"}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples: []
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - value: 1
            labels: >-
              ALERTS{alertname="DnslbStandbyWarns", alertstate="firing", instance="a2", job="a",
              kind="all-down", severity="warning"}

  - name: a member restarts and the leader changes once
    interval: 1m
    input_series:
      - {series: 'dnslb_build_info{job="a", instance="a1"}', values: "1x30"}
      - {series: 'dnslb_dry_run{job="a", instance="a1"}', values: "0x30"}
      - {series: 'dnslb_lease_held{job="a", instance="a1"}', values: "1x5 0x25"}
      - {series: 'dnslb_lease_held{job="a", instance="a2"}', values: "0x5 1x25"}
      - {series: 'dnslb_lease_held{job="a", instance="a3"}', values: "0x30"}
      - {series: 'dnslb_term{job="a", instance="a1"}', values: "4x5 5x25"}
      - {series: 'dnslb_term{job="a", instance="a2"}', values: "4x5 5x25"}
      - {series: 'dnslb_term{job="a", instance="a3"}', values: "4 0 1 4 0 2 5 0 5 0 5x20"}
    promql_expr_test:
      - expr: ALERTS
        eval_time: 14m
        exp_samples: []

  - name: the leader is not scraped, but others know it
    interval: 1m
    input_series:
      - {series: 'dnslb_build_info{job="a", instance="a2"}', values: "1x10"}
      - {series: 'dnslb_dry_run{job="a", instance="a2"}', values: "0x10"}
      - {series: 'dnslb_lease_held{job="a", instance="a2"}', values: "0x10"}
      - {series: 'dnslb_leader{job="a", instance="a2"}', values: "0x10"}
      - {series: 'dnslb_leader_known{job="a", instance="a2"}', values: "1x10"}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="DnslbWriterNotScraped", job="a"}', value: 1}

  - name: a dry run without a lease does not alert
    interval: 1m
    input_series:
      - {series: 'dnslb_build_info{job="dry", instance="d1"}', values: "1x10"}
      - {series: 'dnslb_lease_held{job="dry", instance="d1"}', values: "0x10"}
      - {series: 'dnslb_dry_run{job="dry", instance="d1"}', values: "1x10"}
    promql_expr_test:
      - expr: ALERTS
        eval_time: 10m
        exp_samples: []

  - name: each incident on the leader has one rule, and an isolated follower does not page
    interval: 1m
    input_series:
      - {series: 'dnslb_build_info{job="a", instance="a1"}', values: "1x10"}
      - {series: 'dnslb_lease_held{job="a", instance="a1"}', values: "1x10"}
      - {series: 'dnslb_incident{job="a", instance="a1", id="outage", kind="outage", severity="critical", subject="www"}', values: "1x10"}
      - {series: 'dnslb_outages{job="a", instance="a1", severity="critical"}', values: "1x10"}
      - {series: 'dnslb_lb_dead_endpoints{job="a", instance="a1", lb="www"}', values: "2x10"}
      - {series: 'etcdcontroller_lb_healthy_endpoints{job="a", instance="a1", lb="www"}', values: "1x10"}
      - {series: 'etcdcontroller_lb_total_endpoints{job="a", instance="a1", lb="www"}', values: "3x10"}
      - {series: 'dnslb_lease_held{job="b", instance="b1"}', values: "1x10"}
      - {series: 'dnslb_incident{job="b", instance="b1", id="server-silent", kind="server-silent", severity="critical"}', values: "1x10"}
      - {series: 'dnslb_incident_worsened{job="b", instance="b1", id="server-silent"}', values: "1x10"}
      - {series: 'dnslb_lease_held{job="c", instance="c1"}', values: "1x10"}
      - {series: 'dnslb_incident{job="c", instance="c1", id="zone-errors", kind="zone-errors", severity="critical"}', values: "1x10"}
      - {series: 'dnslb_lease_held{job="d", instance="d1"}', values: "1x10"}
      - {series: 'dnslb_lease_held{job="d", instance="d2"}', values: "0x10"}
      - {series: 'dnslb_incident{job="d", instance="d1", id="failover-blocked", kind="failover-blocked", severity="critical"}', values: "1x10"}
      - {series: 'dnslb_incident{job="d", instance="d2", id="x", scope="instance", kind="raft-no-leader", severity="critical"}', values: "1x10"}
      - {series: 'dnslb_leader_known{job="d", instance="d1"}', values: "1x10"}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples:
          - {labels: '{alertname="DnslbOutage", job="a"}', value: 1}
          - {labels: '{alertname="DnslbServerDown", job="b"}', value: 1}
          - {labels: '{alertname="DnslbClientsAffected", job="b"}', value: 1}
          - {labels: '{alertname="DnslbProviderFails", job="c"}', value: 1}
          - {labels: '{alertname="DnslbFailoverBlocked", job="d"}', value: 1}
          - {labels: '{alertname="DnslbStandbyWarns", job="d"}', value: 1}

  - name: an unstable server warns, and a name that keeps going down pages
    interval: 1m
    input_series:
      - {series: 'dnslb_build_info{job="a", instance="a1"}', values: "1x10"}
      - {series: 'dnslb_lease_held{job="a", instance="a1"}', values: "1x10"}
      - {series: 'dnslb_incident{job="a", instance="a1", id="x", kind="unstable", severity="warning", subject="192.0.2.1"}', values: "1x10"}
      - {series: 'dnslb_lease_held{job="b", instance="b1"}', values: "1x10"}
      - {series: 'dnslb_incident{job="b", instance="b1", id="y", kind="unstable", severity="critical", subject="www"}', values: "1x10"}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples:
          - {labels: '{alertname="DnslbServerUnstable", job="a"}', value: 1}
          - {labels: '{alertname="DnslbNeedsSomebody", job="b"}', value: 1}
