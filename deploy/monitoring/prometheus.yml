# An example for Prometheus. List every master and shadow, also of metadata volumes, and every chunkserver and gateway: these are
# those of docs/run/example-cluster.md.
rule_files: [alerts.yml]
scrape_configs:
  - job_name: gfs
    scrape_interval: 15s
    # For a secured cluster; delete these three settings for an unsecured one. `gfs access ca` prints the CA certificate, and
    # `gfs user add prometheus --monitor` the token. All servers have this name in their certificates.
    scheme: https
    tls_config: { ca_file: gfs-ca.pem, server_name: gfs.invalid }
    authorization: { credentials_file: gfs.token }
    static_configs:
      - targets: ["10.0.0.1:7000", "10.0.0.2:7000", "10.0.0.3:7000"]
      - targets: ["10.0.0.1:7100", "10.0.0.2:7100", "10.0.0.3:7100", "10.0.0.4:7100", "10.0.0.5:7100", "10.0.0.6:7100"]
  # A secured cluster answers these only after `gfs access secure --open-metrics`. Or give the gateways a certificate, and
  # copy the three settings from above, with a name of that certificate as `server_name`.
  - job_name: gfs-gateways
    scrape_interval: 15s
    static_configs:
      - targets: ["10.0.0.4:9001", "10.0.0.5:9001"]
        labels: { job: gfs }
