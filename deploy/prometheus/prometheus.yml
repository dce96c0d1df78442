# Scrapes the brokers of deploy/docker-compose.yml. Give each cluster a job of its own.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [tidelog.rules.yml]

scrape_configs:
  - job_name: tidelog
    static_configs:
      - targets: ["tidelog-1:7173", "tidelog-2:7173", "tidelog-3:7173"]
