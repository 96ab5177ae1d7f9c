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
