# A cluster of three nodes, to try on one machine.
#
#   docker compose --file deploy/docker/compose.yaml up --build --wait
#   headwater cluster status --bootstrap localhost:19092,localhost:29092,localhost:39092
#
# The console is at http://localhost:18082, and also at the ports 28082 and 38082.
#
# There is no authentication, so the ports are only published on the loopback interface. compose.secured.yaml has
# TLS, passwords and ACLs.
name: headwater

# Clients get the address of the listener that they connected to: containers the name of the node, and programs on the
# Docker host the published port.
x-node: &node
  image: headwater
  # The image is built locally. A registry may have an unrelated one with this name.
  pull_policy: never
  # `env` holds back a signal that arrives before the server can handle it.
  entrypoint: >
    env --block-signal=INT,TERM
    headwater start --data /var/lib/kafka/data --join node1:9092,node2:9092,node3:9092
    -c listeners=CONTAINERS://:9092,HOST://:19092
    -c listener.security.protocol.map=CONTAINERS:PLAINTEXT,HOST:PLAINTEXT
    -c inter.broker.listener.name=CONTAINERS
    --http :8082 --http-insecure
  restart: unless-stopped

services:
  node1:
    <<: *node
    # Only here: parallel builds of the same image fail.
    build: { context: ../.., dockerfile: deploy/docker/Dockerfile }
    command: -c advertised.listeners=CONTAINERS://node1:9092,HOST://localhost:19092
    ports: ["127.0.0.1:19092:19092", "127.0.0.1:18082:8082"]
    volumes: ["node1:/var/lib/kafka/data"]
  node2:
    <<: *node
    command: -c advertised.listeners=CONTAINERS://node2:9092,HOST://localhost:29092
    ports: ["127.0.0.1:29092:19092", "127.0.0.1:28082:8082"]
    volumes: ["node2:/var/lib/kafka/data"]
  node3:
    <<: *node
    command: -c advertised.listeners=CONTAINERS://node3:9092,HOST://localhost:39092
    ports: ["127.0.0.1:39092:19092", "127.0.0.1:38082:8082"]
    volumes: ["node3:/var/lib/kafka/data"]

volumes:
  node1:
  node2:
  node3:
