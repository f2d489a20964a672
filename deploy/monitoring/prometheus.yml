# Scrapes a cluster of three nodes: prometheus --config.file=deploy/monitoring/prometheus.yml
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # One job for each cluster. The rules expect a name that starts with `headwater`.
  - job_name: headwater
    static_configs:
      # List every node: each one reports the partitions that it leads and the groups that it coordinates.
      - targets: ["127.0.0.1:8082", "127.0.0.1:8083", "127.0.0.1:8084"]
    # For a cluster with security:
    # scheme: https
    # tls_config: {ca_file: ca.pem}
    # basic_auth: {username: prometheus, password_file: prometheus.password}
  # For `headwater backup --follow --metrics 127.0.0.1:9404`, and likewise for `headwater export`:
  # - job_name: headwater-backup
  #   static_configs: [{targets: ["127.0.0.1:9404"]}]
