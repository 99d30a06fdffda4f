# Three members on one machine; see docs/other-setups/kubernetes.md. They use no TLS, so publish their ports only
# on 127.0.0.1, and attach only containers that you trust to their network.
name: pyetcd

x-member: &member
  image: pyetcd
  pull_policy: never # the image is not published, so build it first
  restart: always
  healthcheck: {test: [CMD, etcdctl, endpoint, health], interval: 30s}
  environment:
    ETCD_INITIAL_CLUSTER: etcd0=http://etcd0:2380,etcd1=http://etcd1:2380,etcd2=http://etcd2:2380
    ETCD_INITIAL_CLUSTER_STATE: auto
    ETCD_INITIAL_CLUSTER_TOKEN: compose-1
    ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
    ETCD_ENABLE_V2: "false"
    ETCD_AUTO_COMPACTION_BYTES: 64MiB # bounds the history that is over an hour old
    # Applies only when the cluster is first created.
    ETCD_ROOT_PASSWORD: ${ETCD_ROOT_PASSWORD:?set it to a password for the user root}
    # For the health check, and for `podman compose exec etcd0 etcdctl`.
    ETCDCTL_USER: root:${ETCD_ROOT_PASSWORD:-}

services:
  etcd0:
    <<: *member
    command: etcd --name=etcd0 --initial-advertise-peer-urls=http://etcd0:2380 --advertise-client-urls=http://etcd0:2379
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["data0:/var/lib/pyetcd"]
  etcd1:
    <<: *member
    command: etcd --name=etcd1 --initial-advertise-peer-urls=http://etcd1:2380 --advertise-client-urls=http://etcd1:2379
    volumes: ["data1:/var/lib/pyetcd"]
  etcd2:
    <<: *member
    command: etcd --name=etcd2 --initial-advertise-peer-urls=http://etcd2:2380 --advertise-client-urls=http://etcd2:2379
    volumes: ["data2:/var/lib/pyetcd"]

volumes: {data0: {}, data1: {}, data2: {}}
