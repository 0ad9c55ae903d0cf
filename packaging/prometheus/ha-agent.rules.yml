# Prometheus alert rules for ha-agent. Add this file to `rule_files` in prometheus.yml.
#
# Scrape every node, with one job per cluster. The job's name must start with `ha-agent`.
# A node without quorum has stale data, so rules about the cluster ignore it.
groups:
  - name: ha-agent
    rules:
      - alert: HaAgentNotScraped
        expr: max by (job) (up{job=~"ha-agent.*"}) == 0 or absent(up{job=~"ha-agent.*"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Prometheus cannot scrape any node of the cluster.
          description: The service may be down. Check the nodes, and the target list of Prometheus.

      - alert: HaAgentQuorumLost
        expr: min by (job) (ha_agent_quorum_lost) == 1 unless on (job) ha_agent_serving_without_quorum == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: No node has quorum, so the virtual IPs are down.
          description: Run `ha-cli status` on a running node. It names the nodes to start.

      - alert: HaAgentServingWithoutQuorum
        expr: max by (job) (ha_agent_serving_without_quorum) == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: A node is serving without quorum, and refuses changes.
          description: Run `ha-cli status` on a running node. It names the nodes to start.

      - alert: HaAgentNodeIsolated
        expr: ha_agent_quorum_lost == 1 and on (job) ha_agent_quorum_lost == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no quorum, but other nodes have."
          description: Check the network between this node and the others.

      - alert: HaAgentOutage
        expr: >-
          max by (job, kind) (
            ha_agent_condition{severity="critical", kind!="quorum-lost"}
            and on (job, instance) (ha_agent_quorum_lost == 0 or ha_agent_serving_without_quorum == 1)
          ) > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Clients are not served: {{ $labels.kind }}."
          description: Run `ha-cli status` for the cause and the next step.

      - alert: HaAgentDegraded
        expr: >-
          max by (job, kind) (
            ha_agent_condition{severity="warning"} and on (job, instance) ha_agent_quorum_lost == 0
          ) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The cluster is degraded: {{ $labels.kind }}."
          description: Run `ha-cli status` for the cause and the next step.

      - alert: HaAgentWarnings
        expr: max by (job) (ha_agent_health_state == 1 or ha_agent_health_state == 3) unless on (job) ha_agent_condition{severity="warning"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The cluster has a warning, such as an expiring certificate.
          description: Run `ha-cli status` to read it.

      - alert: HaAgentOverloaded
        expr: max by (job) (increase(ha_agent_sessions_shed_total[5m])) > 0
        labels: { severity: warning }
        annotations:
          summary: The VIP owner rejected connections because it was at capacity.
          description: Run `ha-cli status`, and compare the number of sessions with `sessions_max`.

      - alert: HaAgentFailover
        expr: >-
          max by (job) (ha_agent_epoch) > max by (job) (ha_agent_epoch offset 10m)
          and on (job) ha_agent_quorum_lost == 0
        labels: { severity: info }
        annotations:
          summary: The virtual IPs moved in the last 10 minutes.
          description: Run `ha-cli explain failover` for the reason and the downtime.
