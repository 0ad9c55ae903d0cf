# Run with `promtool test rules`. The query `firing` lists all alerts that fire, so a test also shows
# that the others do not.
rule_files: [ha-agent.rules.yml]
evaluation_interval: 30s

tests:
  - name: planned maintenance raises no alert
    interval: 1m
    input_series:
      - { series: 'up{job="ha-agent", instance="a"}', values: 1x20 }
      - { series: 'up{job="ha-agent", instance="b"}', values: 0x20 }
      - { series: 'up{job="other", instance="c"}', values: 0x20 }
      - { series: 'ha_agent_quorum_lost{job="ha-agent", instance="a"}', values: 0x20 }
      - { series: 'ha_agent_health_state{job="ha-agent", instance="a"}', values: 0x20 }
      - { series: 'ha_agent_epoch{job="ha-agent", instance="a"}', values: 4x20 }
      - { series: 'ha_agent_sessions_shed_total{job="ha-agent", instance="a"}', values: 9x20 }
      - { series: 'ha_agent_condition{job="ha-agent", instance="a", kind="node-down", severity="notice"}', values: 1x20 }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 20m, exp_samples: [] }

  - name: no node answers
    interval: 1m
    input_series:
      - { series: 'up{job="ha-agent", instance="a"}', values: 0x5 }
      - { series: 'up{job="ha-agent", instance="b"}', values: 0x5 }
    promql_expr_test:
      - expr: &firing count by (alertname, severity, kind, instance) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="HaAgentNotScraped", severity="critical"}', value: 1 }

  - name: the job is missing
    interval: 1m
    input_series:
      - { series: 'up{job="other", instance="c"}', values: 1x5 }
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="HaAgentNotScraped", severity="critical"}', value: 1 }

  - name: a lost quorum is one alert, and ends
    interval: 1m
    input_series:
      - { series: 'up{job="ha-agent", instance="a"}', values: 1x9 }
      - { series: 'ha_agent_quorum_lost{job="ha-agent", instance="a"}', values: 1x3 0x5 }
      - { series: 'ha_agent_condition{job="ha-agent", instance="a", kind="quorum-lost", severity="critical"}', values: 1x3 stale }
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="HaAgentQuorumLost", severity="critical"}', value: 1 }
      - { expr: *firing, eval_time: 6m, exp_samples: [] }

  - name: a survivor is no outage
    interval: 1m
    input_series:
      - { series: 'up{job="ha-agent", instance="a"}', values: 1x9 }
      - { series: 'ha_agent_quorum_lost{job="ha-agent", instance="a"}', values: 1x3 0x5 }
      - { series: 'ha_agent_serving_without_quorum{job="ha-agent", instance="a"}', values: 1x3 0x5 }
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="HaAgentServingWithoutQuorum", severity="critical"}', value: 1 }
      - { expr: *firing, eval_time: 6m, exp_samples: [] }

  - name: an isolated node is no outage
    interval: 1m
    input_series:
      - { series: 'up{job="ha-agent", instance="a"}', values: 1x9 }
      - { series: 'ha_agent_quorum_lost{job="ha-agent", instance="a"}', values: 0x9 }
      - { series: 'ha_agent_health_state{job="ha-agent", instance="a"}', values: 1x9 }
      - { series: 'ha_agent_condition{job="ha-agent", instance="a", kind="node-down", severity="warning"}', values: 1x9 }
      - { series: 'ha_agent_quorum_lost{job="ha-agent", instance="b"}', values: 1x9 }
      - { series: 'ha_agent_health_state{job="ha-agent", instance="b"}', values: 2x9 }
      - { series: 'ha_agent_condition{job="ha-agent", instance="b", kind="quorum-lost", severity="critical"}', values: 1x9 }
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="HaAgentNodeIsolated", severity="warning", instance="b"}', value: 1 }
          - { labels: '{alertname="HaAgentDegraded", severity="warning", kind="node-down"}', value: 1 }

  - name: an outage that two nodes report is one alert
    interval: 1m
    input_series:
      - { series: 'up{job="ha-agent", instance="a"}', values: 1x5 }
      - { series: 'ha_agent_quorum_lost{job="ha-agent", instance="a"}', values: 0x5 }
      - { series: 'ha_agent_quorum_lost{job="ha-agent", instance="b"}', values: 0x5 }
      - { series: 'ha_agent_condition{job="ha-agent", instance="a", kind="vip-unreachable", severity="critical"}', values: 1x5 }
      - { series: 'ha_agent_condition{job="ha-agent", instance="b", kind="vip-unreachable", severity="critical"}', values: 1x5 }
    alert_rule_test:
      - alertname: HaAgentOutage
        eval_time: 1m
        exp_alerts:
          - exp_labels: { job: ha-agent, kind: vip-unreachable, severity: critical }
            exp_annotations:
              summary: "Clients are not served: vip-unreachable."
              description: Run `ha-cli status` for the cause and the next step.

  - name: other warnings, overload and a failover
    interval: 1m
    input_series:
      - { series: 'up{job="ha-agent", instance="a"}', values: 1x30 }
      - { series: 'ha_agent_quorum_lost{job="ha-agent", instance="a"}', values: 0x30 }
      - { series: 'ha_agent_health_state{job="ha-agent", instance="a"}', values: 1x15 0x14 }
      - { series: 'ha_agent_sessions_shed_total{job="ha-agent", instance="a"}', values: 0x11 7x18 }
      - { series: 'ha_agent_epoch{job="ha-agent", instance="a"}', values: 4x11 5x18 }
    promql_expr_test:
      - expr: *firing
        eval_time: 13m
        exp_samples:
          - { labels: '{alertname="HaAgentWarnings", severity="warning"}', value: 1 }
          - { labels: '{alertname="HaAgentOverloaded", severity="warning"}', value: 1 }
          - { labels: '{alertname="HaAgentFailover", severity="info"}', value: 1 }
      - { expr: *firing, eval_time: 25m, exp_samples: [] }
