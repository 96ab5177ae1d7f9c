# Critical alerts page immediately; the others are sent by email. Change the addresses to yours.

global:
  smtp_smarthost: "localhost:25"
  smtp_from: "alertmanager@example.com"

route:
  receiver: mail
  group_by: [cluster]
  group_wait: 10s
  group_interval: 5m
  repeat_interval: 1d
  routes:
    - matchers: [severity = "critical"]
      receiver: on-call
      # Each alert pages by itself. In a group with a lost standby, an outage would wait for the next group_interval.
      group_by: ["..."]
      group_interval: 10s # for an alert that fires again soon after it was resolved
      repeat_interval: 1h

receivers:
  - name: mail
    email_configs:
      - to: "databases@example.com"
        send_resolved: true
  - name: on-call
    webhook_configs:
      - url: "http://localhost:8000/alert" # or pagerduty_configs, opsgenie_configs, ...

# Suppress alerts that result from a critical alert in the same cluster.
inhibit_rules:
  - source_matchers: [alertname = "RamNoQuorum"]
    target_matchers: [alertname = "RamNoPrimary"]
    equal: [cluster]
  - source_matchers: [alertname = "RamNoPrimary"]
    target_matchers: [code =~ "no_primary|failover_in_progress|node_unhealthy|endpoint_unavailable"]
    equal: [cluster]
