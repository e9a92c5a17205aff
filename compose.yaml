# Three nodes on one machine:  docker compose up --detach
#
# Clients in this network use n1:7401,n2:7402,n3:7403. For clients on this machine:
#   RAFTLOCK_ADVERTISE=127.0.0.1 docker compose up --detach
#   raftlock status --endpoints 127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403
#   curl http://127.0.0.1:7421/statusz
# Clients are told where the leader is, so RAFTLOCK_ADVERTISE should be an address that they can reach. It is fixed when
# the cluster is made. To change it, begin anew: `docker compose down --volumes` deletes the cluster and its data.
#
# Three nodes on one machine survive the loss of a process, not of the machine: docs/containers.md.
name: raftlock

# No authentication: whoever reaches a node may do everything. That is acceptable only because the ports below are
# published on 127.0.0.1. Before you publish them elsewhere, replace this with TLS and an access file (docs/access.md).
x-insecure: &insecure
  RAFTLOCK_INSECURE: "true"

x-node: &node
  image: raftlock
  pull_policy: never
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # No `ulimits`: each connection is a file, and the server raises its own limit as far as the engine lets it. A number
  # here that the engine may not give would keep the container from starting.
  stop_grace_period: 10s

services:
  n1:
    <<: *node
    # Builds the image for all services: several builds of one tag at the same time fail.
    build: .
    environment:
      <<: *insecure
      RAFTLOCK_NODE_ID: "1"
      RAFTLOCK_CLIENT_ADDRESS: "${RAFTLOCK_ADVERTISE:-n1}:7401"
      RAFTLOCK_PEER_ADDRESS: n1:7411
    ports: ["127.0.0.1:7401:7401", "127.0.0.1:7421:7421"]
    volumes: ["data1:/var/lib/raftlock"]
  n2:
    <<: *node
    environment:
      <<: *insecure
      RAFTLOCK_NODE_ID: "2"
      RAFTLOCK_CLIENT_ADDRESS: "${RAFTLOCK_ADVERTISE:-n2}:7402"
      RAFTLOCK_PEER_ADDRESS: n2:7411
    ports: ["127.0.0.1:7402:7402", "127.0.0.1:7422:7421"]
    volumes: ["data2:/var/lib/raftlock"]
  n3:
    <<: *node
    environment:
      <<: *insecure
      RAFTLOCK_NODE_ID: "3"
      RAFTLOCK_CLIENT_ADDRESS: "${RAFTLOCK_ADVERTISE:-n3}:7403"
      RAFTLOCK_PEER_ADDRESS: n3:7411
    ports: ["127.0.0.1:7403:7403", "127.0.0.1:7423:7421"]
    volumes: ["data3:/var/lib/raftlock"]

  # Makes the three one cluster, once. Repeating it is harmless: it ends at once when it is done already.
  bootstrap:
    image: raftlock
    pull_policy: never
    command: ["bootstrap", "--wait", "60", "--nodes", "1=n1:7411,2=n2:7411,3=n3:7411"]
    restart: "no"
    read_only: true
    cap_drop: [ALL]
    depends_on:
      n1: { condition: service_started }
      n2: { condition: service_started }
      n3: { condition: service_started }
    healthcheck: { disable: true }
    # It needs no data: without this each `up` would make a nameless volume, which `down` leaves.
    tmpfs: [/var/lib/raftlock]

volumes:
  data1:
  data2:
  data3:
