# A three-node cluster on one machine: `docker compose up --build`, then
#   curl http://127.0.0.1:2379/health
# The nodes serve clients on ports 2379, 22379 and 32379. The variables have the same names as in etcd.
# History is kept until it nears the quota. To keep less, put RETENTION=24h in `.env`.
#
# With two gateways and two services that call each other by name: `docker compose --profile gateway up
# --build`, then
#   curl http://127.0.0.1:8080/shop/
# and view the trace in Jaeger: http://127.0.0.1:16686. For more instances, add `--scale shop=3`.
#
# With metrics, alerts, dashboards and traces: `TRACING=true docker compose --profile observability up --build`.
# Grafana: http://127.0.0.1:3000, Prometheus: http://127.0.0.1:9090, Alertmanager: http://127.0.0.1:9093.
#
# A cluster from `kvstore init`, with TLS and authentication: `docker compose --profile tls up --build`, then
#   docker compose run --rm admin doctor
#   docker compose exec -T secure1 cat /etc/kvstore/ca.pem > ca.pem
#   curl --cacert ca.pem https://127.0.0.1:12379/health
# This profile needs Docker 26 and Compose 2.26 or later.
#
# `down` skips the profiles that it is not given. To remove every container: `docker compose --profile '*' down`.

x-container: &container
  build: . # the Dockerfile defines the health check
  restart: unless-stopped
  init: true
  read_only: true
  tmpfs: ["/tmp:mode=1777"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # Long enough for a node to transfer leadership, finish in-flight requests and close its log.
  stop_grace_period: 30s

x-node: &node
  <<: *container
  networks: [cluster]

x-environment: &environment
  ETCD_DATA_DIR: /var/lib/kvstore
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_INITIAL_CLUSTER: node1=http://node1:2380,node2=http://node2:2380,node3=http://node3:2380
  ETCD_INITIAL_CLUSTER_STATE: ${CLUSTER_STATE:-new} # `existing` for a node that replaces another
  ETCD_INITIAL_CLUSTER_TOKEN: kvstore-compose
  ETCD_AUTO_COMPACTION_RETENTION: ${RETENTION:-0}
  KVSTORE_INTERNAL_LOCAL_PAGES_ONLY: "1" # the ports are on loopback, so check the host names that browsers use
  ETCD_CORS: ${CORS:-} # the other sites that may use the cluster without authentication
  ETCD_ENABLE_DISTRIBUTED_TRACING: ${TRACING:-false}
  ETCD_DISTRIBUTED_TRACING_ADDRESS: jaeger:4318
  ETCD_DISTRIBUTED_TRACING_SAMPLING_RATE: 1000000 # trace every request in this demo

x-secure: &secure
  <<: *node
  profiles: [tls]
  depends_on: {certificates: {condition: service_completed_successfully}}
  # Older versions ignore `subpath`, and mount the whole `certificates` volume.
  entrypoint:
  - sh
  - -c
  - |
    if [ -e /etc/kvstore/cluster/ca-key.pem ]; then
      echo "error: this member can read the CA's key, because Docker ignored the volume's subpath;" \
        "upgrade to Docker 26 and Compose 2.26 or later" >&2
      exit 1
    fi
    exec kvstore "$$@"
  - kvstore
  command: [serve]
  healthcheck:
    test:
    - CMD
    - python
    - -c
    - "from urllib.request import urlopen; urlopen('http://127.0.0.1:2381/readyz', timeout=2)"
    interval: 5s
    timeout: 3s
    start_period: 30s

x-secure-environment: &secure-environment
  ETCD_DATA_DIR: /var/lib/kvstore
  # Unset the image's plain HTTP defaults, which would override the configuration file.
  ETCD_LISTEN_CLIENT_URLS: ""
  ETCD_LISTEN_PEER_URLS: ""
  ETCD_LISTEN_METRICS_URLS: http://127.0.0.1:2381 # only for the health check
  KVSTORE_CONFIG_FILE: /etc/kvstore/kvstore.yaml

# A member sees only its own folder, so it has neither the CA's key nor root's password.
x-folder: &folder {type: volume, source: certificates, target: /etc/kvstore, read_only: true}

x-gateway: &gateway
  <<: *node
  profiles: [gateway]
  # The name `gateway` resolves to either of the two gateways.
  networks: {cluster: {aliases: [gateway]}}
  # Long enough for a gateway to notify load balancers and finish in-flight requests.
  stop_grace_period: 45s
  command: [gateway, --listen=0.0.0.0:8080, --listen-metrics=0.0.0.0:9100, --data-dir=/var/lib/kvstore]
  environment:
    KVSTORE_ENDPOINTS: &endpoints node1:2379,node2:2379,node3:2379
    KVSTORE_INTERNAL_LOCAL_PAGES_ONLY: "1" # as for the nodes
    TMPDIR: /var/lib/kvstore # routes with `buffer` store bodies here, because /tmp is in memory
    OTEL_EXPORTER_OTLP_ENDPOINT: http://jaeger:4318
    OTEL_TRACES_SAMPLER: parentbased_always_on # trace every request in this demo; the default is 1%
  healthcheck:
    test:
    - CMD
    - python
    - -c
    - "from urllib.request import urlopen; urlopen('http://127.0.0.1:9100/readyz', timeout=2)"
    interval: 5s
    timeout: 3s
    start_period: 30s

x-demo: &demo
  <<: *node
  profiles: [gateway]
  environment: {KVSTORE_ENDPOINTS: *endpoints}
  volumes: ["./examples/named_service.py:/named_service.py:ro"]
  # The image's health check only works for nodes, and `up --wait` fails on a disabled one.
  healthcheck:
    test:
    - CMD
    - python
    - -c
    - "import socket; socket.create_connection((socket.gethostname(), 9000), timeout=2)"
    interval: 5s
    timeout: 3s
    start_period: 30s
  depends_on: {node1: {condition: service_healthy}}

services:
  node1:
    <<: *node
    image: kvstore:0.15.0 # only here, because parallel builds of one tag can fail
    hostname: node1
    environment:
      <<: *environment
      ETCD_NAME: node1
      ETCD_ADVERTISE_CLIENT_URLS: http://node1:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://node1:2380
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["node1:/var/lib/kvstore"]

  node2:
    <<: *node
    hostname: node2
    environment:
      <<: *environment
      ETCD_NAME: node2
      ETCD_ADVERTISE_CLIENT_URLS: http://node2:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://node2:2380
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["node2:/var/lib/kvstore"]

  node3:
    <<: *node
    hostname: node3
    environment:
      <<: *environment
      ETCD_NAME: node3
      ETCD_ADVERTISE_CLIENT_URLS: http://node3:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://node3:2380
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["node3:/var/lib/kvstore"]

  gateway1:
    <<: *gateway
    ports: ["127.0.0.1:8080:8080", "127.0.0.1:9100:9100"]
    volumes: ["gateway1:/var/lib/kvstore"]

  gateway2:
    <<: *gateway
    ports: ["127.0.0.1:18080:8080", "127.0.0.1:19100:9100"]
    volumes: ["gateway2:/var/lib/kvstore"]

  # $$HOSTNAME is the container's name, so each replica registers its own address.
  shop:
    <<: *demo
    entrypoint: [sh, -c, 'exec python /named_service.py shop 9000 --host "$$HOSTNAME" --ask http://gateway:8080/prices/']

  prices:
    <<: *demo
    entrypoint: [sh, -c, 'exec python /named_service.py prices 9000 --host "$$HOSTNAME"']

  jaeger:
    image: jaegertracing/jaeger:2.15.0
    profiles: [gateway, observability]
    networks: [cluster]
    ports: ["127.0.0.1:16686:16686"]

  prometheus:
    image: prom/prometheus:v3.5.0
    profiles: [observability]
    networks: [cluster]
    command: [--config.file=/etc/prometheus/compose.yaml, --storage.tsdb.path=/prometheus]
    configs: [{source: prometheus, target: /etc/prometheus/compose.yaml}]
    ports: ["127.0.0.1:9090:9090"]
    volumes: ["./deploy:/etc/prometheus/deploy:ro", "prometheus:/prometheus"]

  alertmanager:
    image: prom/alertmanager:v0.28.1
    profiles: [observability]
    networks: [cluster]
    command: [--config.file=/etc/alertmanager/deploy/alertmanager.yaml, --storage.path=/alertmanager]
    ports: ["127.0.0.1:9093:9093"]
    volumes: ["./deploy:/etc/alertmanager/deploy:ro", "alertmanager:/alertmanager"]

  grafana:
    image: grafana/grafana:12.1.0
    profiles: [observability]
    networks: [cluster]
    environment: # it listens only on localhost and holds no secrets
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Admin
    configs:
    - {source: grafana-datasources, target: /etc/grafana/provisioning/datasources/kvstore.yaml}
    - {source: grafana-dashboards, target: /etc/grafana/provisioning/dashboards/kvstore.yaml}
    ports: ["127.0.0.1:3000:3000"]
    volumes:
    - ./deploy/cluster-dashboard.json:/dashboards/cluster.json:ro
    - ./deploy/member-dashboard.json:/dashboards/member.json:ro
    - ./deploy/gateway-dashboard.json:/dashboards/gateway.json:ro

  # Generates the secure cluster's files on the first start, and renews its certificates on later ones.
  certificates:
    <<: *container
    profiles: [tls]
    # `down` can delete the network and leave this exited container, which then could never start again.
    network_mode: none
    restart: "no"
    healthcheck: {disable: true}
    volumes: ["certificates:/var/lib/kvstore"] # writable by the image's user
    working_dir: /var/lib/kvstore
    entrypoint: [sh, -ec]
    command:
    - |
      if [ -e cluster/ca-key.pem ]; then exec kvstore init renew ./cluster; fi
      kvstore init ./cluster secure1=secure1 secure2=secure2 secure3=secure3

  secure1:
    <<: *secure
    hostname: secure1
    environment: *secure-environment
    ports: ["127.0.0.1:12379:2379"]
    volumes: ["secure1:/var/lib/kvstore", {<<: *folder, volume: {subpath: cluster/secure1, nocopy: true}}]

  secure2:
    <<: *secure
    hostname: secure2
    environment: *secure-environment
    ports: ["127.0.0.1:12380:2379"]
    volumes: ["secure2:/var/lib/kvstore", {<<: *folder, volume: {subpath: cluster/secure2, nocopy: true}}]

  secure3:
    <<: *secure
    hostname: secure3
    environment: *secure-environment
    ports: ["127.0.0.1:12381:2379"]
    volumes: ["secure3:/var/lib/kvstore", {<<: *folder, volume: {subpath: cluster/secure3, nocopy: true}}]

  # The command line, as root of the secure cluster: `docker compose run --rm admin member list`.
  admin:
    <<: *node
    profiles: [admin]
    restart: "no"
    healthcheck: {disable: true}
    command: [doctor]
    environment: {KVSTORE_CONFIG: /certificates/cluster/admin.yaml}
    # Both last beyond `run --rm`. `init client` and `init member` write beside the CA.
    volumes: ["certificates:/certificates", "admin:/var/lib/kvstore"]
    working_dir: /var/lib/kvstore

configs:
  prometheus:
    content: |
      global: {scrape_interval: 15s, evaluation_interval: 15s}
      rule_files: [deploy/etcd-alerts.yaml, deploy/kvstore-alerts.yaml, deploy/gateway-alerts.yaml]
      alerting:
        alertmanagers:
        - static_configs: [{targets: ["alertmanager:9093"]}]
      scrape_configs:
      - job_name: etcd # alerts and dashboards select members by this job name
        static_configs: [{targets: ["node1:2379", "node2:2379", "node3:2379"]}]
      - job_name: kvstore-gateway # only runs with `--profile gateway`
        dns_sd_configs: [{names: [gateway], type: A, port: 9100}]
  grafana-datasources:
    content: |
      apiVersion: 1
      datasources:
      - {name: Prometheus, type: prometheus, url: "http://prometheus:9090", isDefault: true}
      - {name: Jaeger, type: jaeger, url: "http://jaeger:16686"}
  grafana-dashboards:
    content: |
      apiVersion: 1
      providers:
      - {name: kvstore, type: file, options: {path: /dashboards}}

networks:
  cluster:

volumes:
  node1:
  node2:
  node3:
  gateway1:
  gateway2:
  secure1:
  secure2:
  secure3:
  certificates:
  admin:
  prometheus:
  alertmanager:
