# Scrapes a cluster that `scripts/launch.sh` started on this machine.
global:
  scrape_interval: 15s
  evaluation_interval: 15s # the default of one minute would delay alerts
rule_files: [threefold.rules.yml]
scrape_configs:
  - job_name: threefold-facade
    # scheme: https # with [facade] tls_cert
    # tls_config: { ca_file: ca.pem }
    static_configs:
      - targets: ["127.0.0.1:5000"] # [facade] address
  - job_name: threefold-node
    static_configs:
      - targets: ["127.0.0.1:5012", "127.0.0.1:5013", "127.0.0.1:5014"] # [metrics] logging-service
