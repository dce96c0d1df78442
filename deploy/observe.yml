# Prometheus with Tidelog's alerts, and Grafana with its dashboard, beside the three open brokers.
#
#   docker-compose -f docker-compose.yml -f deploy/observe.yml up -d
#
# The dashboard is at http://localhost:13000, and the alerts are at http://localhost:19090/alerts.
# Neither needs a login, so the ports are open to this host alone.
version: "3.8"

services:
  prometheus:
    image: prom/prometheus:v2.53.0
    restart: unless-stopped
    ports: ["127.0.0.1:19090:9090"]
    volumes: ["./deploy/prometheus:/etc/prometheus:ro", "prometheus:/prometheus"]

  grafana:
    image: grafana/grafana:11.1.0
    restart: unless-stopped
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/tidelog-dashboards/tidelog.json
    ports: ["127.0.0.1:13000:3000"]
    volumes:
      - ./deploy/grafana/provisioning:/etc/grafana/provisioning:ro
      - ./deploy/grafana/tidelog.json:/etc/tidelog-dashboards/tidelog.json:ro

volumes:
  prometheus:
