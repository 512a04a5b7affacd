# Runs and registers two instances of the service `web`. From the repository's root:
#   docker compose build node1
#   docker compose -f docker-compose.yml -f deploy/services/compose.yaml --profile gateway up
#   curl http://127.0.0.1:8080/web/

services:
  web:
    # Any image with both your program and kvstore.
    build:
      dockerfile_inline: |
        FROM kvstore:0.15.0
        USER root
        RUN apt-get update && apt-get install -y --no-install-recommends busybox \
            && mkdir /www && echo hello > /www/index.html
        USER kvstore
    # kvstore replaces 0.0.0.0 with each container's own address.
    entrypoint: [kvstore, service, register, --name=web, --address=0.0.0.0:8000, --health=/, --when-ready, --min-drain=5s, --ready-file=/dev/shm/registered, --]
    command: [busybox, httpd, -f, -p, "8000", -h, /www]
    environment:
      KVSTORE_ENDPOINTS: node1:2379,node2:2379,node3:2379
    scale: 2
    init: true
    restart: unless-stopped
    # Docker's default of 10 seconds would leave the program no time to stop after the drain.
    stop_grace_period: 30s
    # Healthy means that the program has passed its check and is registered. Use `up --wait`.
    healthcheck:
      test: [CMD, test, -f, /dev/shm/registered]
      interval: 2s
      start_period: 60s
    networks: [cluster]
    # On `down`, this order drains the instances while the store and the gateways still run.
    depends_on: [node1, node2, node3, gateway1, gateway2]
