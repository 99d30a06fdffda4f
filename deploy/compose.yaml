# Three members on one machine; see docs/other-setups/kubernetes.md. They use no TLS, so publish their ports only
# on 127.0.0.1, and attach only containers that you trust to their network.
name: pyetcd

x-member: &member
  image: pyetcd
  pull_policy: never # the image is not published, so build it first
  restart: always
  healthcheck:
    # Requests /readyz with bash, because starting etcdctl this often would cost much more CPU time.
    test: [CMD, bash, -c, 'exec <>/dev/tcp/127.0.0.1/2379 && printf "GET /readyz HTTP/1.0\r\n\r\n" >&0 && grep -q "^HTTP.* 200"']
    interval: 3s
    retries: 30
  environment:
    ETCD_INITIAL_CLUSTER: etcd0=http://etcd0:2380,etcd1=http://etcd1:2380,etcd2=http://etcd2:2380
    ETCD_INITIAL_CLUSTER_STATE: auto
    ETCD_INITIAL_CLUSTER_TOKEN: compose-1
    ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
    ETCD_ENABLE_V2: "false"
    ETCD_AUTO_COMPACTION_BYTES: 64MiB # bounds the history that is over an hour old
    # Applies only when the cluster is first created. Compose needs it for every command, and reads it from .env.
    ETCD_ROOT_PASSWORD: ${ETCD_ROOT_PASSWORD:?write ETCD_ROOT_PASSWORD=PASSWORD to the file .env beside compose.yaml}
    # For `docker compose exec etcd0 etcdctl`.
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
