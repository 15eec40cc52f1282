# Three nodes and a three-member etcd on one machine. deploy/README.md says how to use it and what to change for more.
#
# `init` writes the cluster into etcd and each node's key and settings into that node's own volume, once; a second
# run changes nothing. Settings below come on top: MESHNODE_<SECTION>__<KEY> (docs/OPERATIONS.md).
version: "3.8"

x-etcd: &etcd
  image: ${ETCD_IMAGE:-quay.io/coreos/etcd:v3.5.21}
  restart: unless-stopped
  # etcd forgets nothing by itself, and stops when its quota is full (docs/OPERATIONS.md, The catalog's room).
  environment:
    ETCD_AUTO_COMPACTION_MODE: periodic
    ETCD_AUTO_COMPACTION_RETENTION: 5m
    ETCD_QUOTA_BACKEND_BYTES: "4294967296"
    ETCD_SNAPSHOT_COUNT: "10000"
    # Docker and podman hand the machine's proxy to each container; it does not reach into this network.
    NO_PROXY: "*"
    no_proxy: "*"

x-node: &node
  image: ${MESHNODE_IMAGE:-meshnode:latest}
  restart: unless-stopped
  stop_grace_period: 45s
  # Docker cuts no log by itself, and a flood of writes would fill the disk that the repositories are on.
  logging:
    driver: json-file
    options: {max-size: 200m, max-file: "5"}
  environment:
    MESHNODE_PUSH__IS_CREATE_ON_PUSH: "true"
    MESHNODE_POSITIONS__URL:  # only where the shell or .env has it: redis://redis:6379
    no_grpc_proxy: "*"
  depends_on:
    init:
      condition: service_completed_successfully

services:
  etcd1:
    <<: *etcd
    volumes: [etcd1:/etcd-data]
    command: >-
      etcd --name=etcd1 --data-dir=/etcd-data --initial-cluster-token=meshnode
      --listen-client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://etcd1:2379
      --listen-peer-urls=http://0.0.0.0:2380 --initial-advertise-peer-urls=http://etcd1:2380
      --initial-cluster=etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
  etcd2:
    <<: *etcd
    volumes: [etcd2:/etcd-data]
    command: >-
      etcd --name=etcd2 --data-dir=/etcd-data --initial-cluster-token=meshnode
      --listen-client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://etcd2:2379
      --listen-peer-urls=http://0.0.0.0:2380 --initial-advertise-peer-urls=http://etcd2:2380
      --initial-cluster=etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
  etcd3:
    <<: *etcd
    volumes: [etcd3:/etcd-data]
    command: >-
      etcd --name=etcd3 --data-dir=/etcd-data --initial-cluster-token=meshnode
      --listen-client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://etcd3:2379
      --listen-peer-urls=http://0.0.0.0:2380 --initial-advertise-peer-urls=http://etcd3:2380
      --initial-cluster=etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380

  init:
    image: ${MESHNODE_IMAGE:-meshnode:latest}
    # The node volumes are new and belong to root; what is written must belong to the image's user.
    user: "0"
    restart: on-failure
    depends_on: [etcd1, etcd2, etcd3]
    entrypoint: ["tini", "--", "sh", "-ec"]
    # Plaintext gRPC is allowed because this network does not leave the machine.
    command:
      - >-
        chmod 700 /cluster /cluster/n?
        && meshnode init-cluster --output /cluster --data-path /data
        --catalog etcd://etcd1:2379,etcd2:2379,etcd3:2379
        --node n1=node1:7777,http://node1:7780
        --node n2=node2:7777,http://node2:7780
        --node n3=node3:7777,http://node3:7780
        --allow-plaintext
        && chown -R meshnode:meshnode /cluster
    volumes:
      - operator:/cluster
      - node1:/cluster/n1
      - node2:/cluster/n2
      - node3:/cluster/n3

  node1:
    <<: *node
    ports: ["127.0.0.1:${NODE1_GRPC_PORT:-7777}:7777", "127.0.0.1:${NODE1_HTTP_PORT:-7780}:7780"]
    volumes: [node1:/data]
  node2:
    <<: *node
    ports: ["127.0.0.1:${NODE2_GRPC_PORT:-7787}:7777", "127.0.0.1:${NODE2_HTTP_PORT:-7790}:7780"]
    volumes: [node2:/data]
  node3:
    <<: *node
    ports: ["127.0.0.1:${NODE3_GRPC_PORT:-7797}:7777", "127.0.0.1:${NODE3_HTTP_PORT:-7800}:7780"]
    volumes: [node3:/data]

  # Not started by `up`: where reads are to follow each user's position (deploy/README.md).
  redis:
    image: ${REDIS_IMAGE:-docker.io/library/redis:7}
    profiles: [positions]
    restart: unless-stopped
    command: redis-server --protected-mode no --save "" --maxmemory 256mb --maxmemory-policy allkeys-lru

  # Not started by `up`: one node more, once it has joined (deploy/README.md).
  node4:
    <<: *node
    profiles: [more]
    ports: ["127.0.0.1:${NODE4_GRPC_PORT:-7807}:7777", "127.0.0.1:${NODE4_HTTP_PORT:-7810}:7780"]
    volumes: [node4:/data]

  # Not started by `up`: the command with the operator's key.
  # docker compose run --rm operator repo show demo/requests
  operator:
    image: ${MESHNODE_IMAGE:-meshnode:latest}
    profiles: [tools]
    environment:
      MESHNODE_DATA: /cluster
      no_grpc_proxy: "*"
    volumes: [operator:/cluster]
    entrypoint: ["tini", "--", "meshnode"]

volumes: {etcd1: {}, etcd2: {}, etcd3: {}, node1: {}, node2: {}, node3: {}, node4: {}, operator: {}}
