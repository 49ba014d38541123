# Scrapes a three-node dfs cluster. docs/admin/monitoring.md says how to open the ports.
# The rules and the dashboard rely on the job names, and on one cluster for each Prometheus.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # List every master: only the current leader exports the metrics of the whole cluster.
  - job_name: dfs-master
    static_configs:
      - targets: ["10.0.0.1:7480", "10.0.0.2:7480", "10.0.0.3:7480"]
  - job_name: dfs-chunkserver
    static_configs:
      - targets: ["10.0.0.1:7490", "10.0.0.2:7490", "10.0.0.3:7490"]
  # Add the gateways and mounts that have http_listen.
  - job_name: dfs-gateway
    static_configs:
      - targets: []
  - job_name: dfs-mount
    static_configs:
      - targets: []
