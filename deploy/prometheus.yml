# A Prometheus on the same device as the node. Give each zone a job of its own.
rule_files: [alerts.yml]
scrape_configs:
  - job_name: zoneward
    static_configs:
      - targets: ["127.0.0.1:7440"]
    metric_relabel_configs:
      # Seven of the nine series for each route, method and code. No alert needs them; count and sum stay.
      - source_labels: [__name__]
        regex: zoneward_http_request_duration_seconds_bucket
        action: drop
