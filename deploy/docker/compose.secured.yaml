# A cluster of three nodes with TLS, passwords and ACLs.
#
#   docker compose --file deploy/docker/compose.secured.yaml up --build --wait
#   docker compose --file deploy/docker/compose.secured.yaml cp init:/security/client.properties .
#   headwater cluster status -F client.properties --bootstrap localhost:19092,localhost:29092,localhost:39092
#
# Other containers of the project connect to node1:9092, node2:9092 and node3:9092. The console is at
# https://localhost:18082, with the user and password in client.properties.
name: headwater-secured

x-image: &image
  image: headwater
  # The image is built locally. A registry may have an unrelated one with this name.
  pull_policy: never

# The generated settings, with a third listener for programs on the Docker host.
x-node: &node
  <<: *image
  # `env` holds back a signal that arrives before the server can handle it.
  entrypoint: >
    env --block-signal=INT,TERM
    headwater start --data /var/lib/kafka/data --config-file /security/server.properties
    -c listeners=CLIENTS://:9092,NODES://:9192,HOST://:19092
    -c listener.security.protocol.map=CLIENTS:SASL_SSL,NODES:SSL,HOST:SASL_SSL
    --http :8082
  depends_on:
    init: {condition: service_completed_successfully}
  restart: unless-stopped

services:
  # Creates the certificates and the administrator at the first start.
  init:
    <<: *image
    # Only here: parallel builds of the same image fail.
    build: { context: ../.., dockerfile: deploy/docker/Dockerfile }
    entrypoint: ["sh", "-c", "test -e /security/nodes.txt || headwater secure init --dir /security --hosts node1,node2,node3"]
    healthcheck: {disable: true}
    volumes: ["security:/security"]
  # Each node sees only its own folder, and so neither the key of the authority nor the administrator's password.
  node1:
    <<: *node
    command: -c advertised.listeners=CLIENTS://node1:9092,NODES://node1:9192,HOST://localhost:19092
    ports: ["127.0.0.1:19092:19092", "127.0.0.1:18082:8082"]
    volumes:
      - node1:/var/lib/kafka/data
      - {type: volume, source: security, target: /security, read_only: true, volume: {subpath: node-1}}
  node2:
    <<: *node
    command: -c advertised.listeners=CLIENTS://node2:9092,NODES://node2:9192,HOST://localhost:29092
    ports: ["127.0.0.1:29092:19092", "127.0.0.1:28082:8082"]
    volumes:
      - node2:/var/lib/kafka/data
      - {type: volume, source: security, target: /security, read_only: true, volume: {subpath: node-2}}
  node3:
    <<: *node
    command: -c advertised.listeners=CLIENTS://node3:9092,NODES://node3:9192,HOST://localhost:39092
    ports: ["127.0.0.1:39092:19092", "127.0.0.1:38082:8082"]
    volumes:
      - node3:/var/lib/kafka/data
      - {type: volume, source: security, target: /security, read_only: true, volume: {subpath: node-3}}

volumes:
  security:
  node1:
  node2:
  node3:
