apiVersion: 1
providers:
  - {name: Tidelog, type: file, options: {path: /etc/tidelog-dashboards}}
