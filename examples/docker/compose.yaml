# Three nodes, a load balancer and monitoring. README.md says what to try.

name: ram

x-node: &node
  image: ram
  pull_policy: never # the service "key" builds it
  restart: unless-stopped
  depends_on:
    key:
      condition: service_completed_successfully
  shm_size: 256mb # for parallel queries
  stop_grace_period: 1m # PostgreSQL writes a checkpoint before it ends

x-environment: &environment
  RAMD_SPEC: /etc/ram/cluster.hcl
  RAMD_WATCH: "true"
  RAM_ADDR: a,b,c # for ramctrl

services:
  a:
    <<: *node
    environment: {<<: *environment, RAMD_NODE: a}
    volumes: [".:/etc/ram:ro", "key:/var/lib/ram-key:ro", "data-a:/var/lib/ram"]

  b:
    <<: *node
    environment: {<<: *environment, RAMD_NODE: b}
    volumes: [".:/etc/ram:ro", "key:/var/lib/ram-key:ro", "data-b:/var/lib/ram"]

  c:
    <<: *node
    environment: {<<: *environment, RAMD_NODE: c}
    volumes: [".:/etc/ram:ro", "key:/var/lib/ram-key:ro", "data-c:/var/lib/ram"]

  # Makes the key with which the nodes know each other, at the first start.
  key:
    build: {context: ../.., dockerfile: examples/docker/Dockerfile, target: node}
    image: ram
    entrypoint: ["sh", "-c", 'test -e "$$RAMD_KEY_FILE" || ramctrl secrets keygen "$$RAMD_KEY_FILE"']
    volumes: ["key:/var/lib/ram-key"]

  haproxy:
    build: {context: ../.., dockerfile: examples/docker/Dockerfile, target: haproxy}
    image: ram-haproxy
    restart: unless-stopped
    command: [/etc/ram/haproxy.cfg]
    volumes: [".:/etc/ram:ro"]
    ports:
      - 127.0.0.1:5000:5000 # the primary
      - 127.0.0.1:5001:5001 # the standbys

  prometheus:
    build: {context: ../.., dockerfile: examples/docker/Dockerfile, target: prometheus}
    image: ram-prometheus
    restart: unless-stopped
    command: [--config.file=/etc/ram/prometheus.yml]
    volumes: [".:/etc/ram:ro"]
    ports:
      - 127.0.0.1:9090:9090

volumes:
  key:
  data-a:
  data-b:
  data-c:
