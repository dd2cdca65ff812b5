# Scrapes the local cluster of `cargo xtask cluster up`. At the top of the checkout:
#   prometheus --config.file docs/monitoring/prometheus.yml --storage.tsdb.path target/prometheus \
#       --web.listen-address 127.0.0.1:9091
global:
  scrape_interval: 15s
  evaluation_interval: 15s

# Add backup-alerts.yml if you schedule backups.
rule_files: [alerts.yml]

scrape_configs:
  - job_name: dynamo
    # Nodes with http.tokens need a token with the permission `monitor`:
    # authorization: {credentials_file: /etc/prometheus/dynamo-token}
    static_configs:
      - targets: ["127.0.0.1:8101", "127.0.0.1:8102", "127.0.0.1:8103", "127.0.0.1:8104", "127.0.0.1:8105"]
