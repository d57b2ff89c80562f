# For `alder serve --metrics-port 9770`. Give each cluster a job whose name begins with "alder".
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: alder
    authorization:
      credentials_file: metrics.token # a copy of the server's metrics_token_file
    static_configs:
      - targets: ["127.0.0.1:9770"] # in a cluster, list every node
