# Adds Threefold to Grafana as a Loki data source; see docs/use/loki.md.
# Copy this file to /etc/grafana/provisioning/datasources/, and set THREEFOLD_TOKEN in Grafana's environment.
apiVersion: 1
datasources:
  - name: Threefold
    uid: threefold
    type: loki
    access: proxy
    url: http://localhost:5000
    jsonData:
      httpHeaderName1: Authorization
      manageAlerts: false  # there is no Loki ruler; Grafana's own alert rules do not need one
    secureJsonData:
      httpHeaderValue1: Bearer $THREEFOLD_TOKEN
