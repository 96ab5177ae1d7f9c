# Prometheus for one cluster. For more clusters, add their nodes to the same job.

global:
  scrape_interval: 10s
  evaluation_interval: 10s

rule_files: [alerts.yml]

alerting:
  alertmanagers:
    - static_configs:
        - targets: ["localhost:9093"]

scrape_configs:
  - job_name: ram # alerts.yml and the dashboard rely on this name
    static_configs:
      - targets: ["10.0.0.11:9090", "10.0.0.12:9090", "10.0.0.13:9090"]
