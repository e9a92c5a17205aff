# A three-node cluster on one machine, for development and tests:
#   docker compose up --detach
#
# Containers on this network connect to n1:7401,n2:7402,n3:7403, and etcd clients to n1:7431,n2:7432,n3:7433. For
# clients on the host, advertise loopback instead:
#   RAFTLOCK_ADVERTISE=127.0.0.1 docker compose up --detach
#   raftlock status --endpoints 127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403
#   curl http://127.0.0.1:7421/statusz
#   etcdctl --endpoints 127.0.0.1:7431,127.0.0.1:7432,127.0.0.1:7433 member list
#   redis-cli -p 7441 SET nightly me NX PX 30000
#
# Clients are redirected to the leader's advertised address, which is recorded when the cluster is bootstrapped. The
# simplest way to change it is to start over: `docker compose down --volumes` deletes the cluster and its data.
#
# To add a separate gateway on http://127.0.0.1:7420, pass the profile to `up` and to `down`:
#   docker compose --profile gateway up --detach
#
# This cluster survives the loss of a container, but not of the machine. For production, see docs/operations.md.
name: raftlock

x-cluster: &cluster
  RAFTLOCK_PEERS: 1=n1:7411,2=n2:7411,3=n3:7411
  # There is no authentication, so anyone who can reach a node has full control. That is acceptable only because the ports
  # are published on 127.0.0.1. Before you publish them elsewhere, set up TLS and an access file (docs/security.md).
  RAFTLOCK_INSECURE: "true"
  RAFTLOCK_REDIS_ADDRESS: 0.0.0.0:6379

x-node: &node
  image: raftlock
  pull_policy: never
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # `ulimits` is not set: the server raises its own open-file limit as far as the engine allows, and a value above the
  # engine's maximum would keep the container from starting.
  stop_grace_period: 10s

services:
  # Lets empty nodes form a cluster, once for each container that `up` creates. A restart must not: the nodes may have
  # lost their data while their locks are still held. It keeps running, because `up --wait` fails if a service exits.
  new-cluster:
    <<: *node
    read_only: false
    network_mode: none
    healthcheck: {disable: true}
    entrypoint: [tini, --, sh, -c]
    command: ["test -e /var/tmp/done || touch /var/tmp/done /var/lib/raftlock/new-cluster; exec sleep infinity"]
    volumes: ["data1:/var/lib/raftlock"]
  n1:
    <<: *node
    # Only this service builds the image, because concurrent builds of one tag fail.
    build: .
    environment:
      <<: *cluster
      RAFTLOCK_NODE_ID: "1"
      RAFTLOCK_CLIENT_ADDRESS: "${RAFTLOCK_ADVERTISE:-n1}:7401"
      RAFTLOCK_PEER_ADDRESS: n1:7411
      RAFTLOCK_ETCD_ADDRESS: "${RAFTLOCK_ADVERTISE:-n1}:7431"
    ports: ["127.0.0.1:7401:7401", "127.0.0.1:7421:7421", "127.0.0.1:7431:7431", "127.0.0.1:7441:6379"]
    volumes: ["data1:/var/lib/raftlock"]
  n2:
    <<: *node
    environment:
      <<: *cluster
      RAFTLOCK_NODE_ID: "2"
      RAFTLOCK_CLIENT_ADDRESS: "${RAFTLOCK_ADVERTISE:-n2}:7402"
      RAFTLOCK_PEER_ADDRESS: n2:7411
      RAFTLOCK_ETCD_ADDRESS: "${RAFTLOCK_ADVERTISE:-n2}:7432"
    ports: ["127.0.0.1:7402:7402", "127.0.0.1:7422:7421", "127.0.0.1:7432:7432", "127.0.0.1:7442:6379"]
    volumes: ["data2:/var/lib/raftlock"]
  n3:
    <<: *node
    environment:
      <<: *cluster
      RAFTLOCK_NODE_ID: "3"
      RAFTLOCK_CLIENT_ADDRESS: "${RAFTLOCK_ADVERTISE:-n3}:7403"
      RAFTLOCK_PEER_ADDRESS: n3:7411
      RAFTLOCK_ETCD_ADDRESS: "${RAFTLOCK_ADVERTISE:-n3}:7433"
    ports: ["127.0.0.1:7403:7403", "127.0.0.1:7423:7421", "127.0.0.1:7433:7433", "127.0.0.1:7443:6379"]
    volumes: ["data3:/var/lib/raftlock"]
  gateway:
    <<: *node
    profiles: [gateway]
    command: [gateway, "--endpoints=n1:7401,n2:7402,n3:7403", "--http=0.0.0.0:7420"]
    environment: *cluster
    # The image's check is a node's.
    healthcheck: {disable: true}
    ports: ["127.0.0.1:7420:7420", "127.0.0.1:7440:6379"]
    tmpfs: [/var/lib/raftlock]

volumes:
  data1:
  data2:
  data3:
