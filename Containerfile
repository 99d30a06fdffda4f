# podman build -f Containerfile -t pyetcd .
# podman run -p 127.0.0.1:2379:2379 -v pyetcd:/var/lib/pyetcd pyetcd

FROM python:3.15-slim-trixie AS build
RUN apt-get update && apt-get install --yes --no-install-recommends gcc libc6-dev
COPY pyproject.toml setup.py README.md LICENSE /source/
COPY scripts/compiler /source/scripts/compiler
COPY raft /source/raft
COPY pyetcd /source/pyetcd
RUN python3 -m venv /opt/pyetcd && PYETCD_COMPILE=1 PYETCD_AS_ETCD=1 /opt/pyetcd/bin/pip install --no-cache-dir \
    --constraint /source/pyetcd/deployment/constraints.txt '/source[s3]'

FROM python:3.15-slim-trixie
# The base has no bytecode, and our user cannot write any, so each command would compile the modules that it imports.
RUN python3 -m compileall -q /usr/local/lib/python3.15
RUN groupadd --system --gid 999 pyetcd && useradd --system --uid 999 --gid 999 pyetcd
# A new volume gets the owner and mode of the image's directory. These are the usual places for etcd's, and a user that is
# assigned by number is in group 0.
RUN install --directory --owner=pyetcd --group=0 --mode=775 \
    /var/lib/pyetcd /var/lib/etcd /var/etcd /etcd /etcd-data /data /data.etcd /bitnami/etcd /bitnami/etcd/data
COPY --from=build /opt/pyetcd /opt/pyetcd
COPY scripts/container.sh /usr/local/bin/container.sh
# Compose files and manifests for etcd expect its programs there.
RUN ln -s /opt/pyetcd/bin/etcd /opt/pyetcd/bin/etcdctl /opt/pyetcd/bin/etcdutl /usr/local/bin/
ENV PATH=/opt/pyetcd/bin:$PATH \
    ETCD_DATA_DIR=/var/lib/pyetcd \
    ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 \
    ETCD_ADVERTISE_CLIENT_URLS=http://localhost:2379
# Numbers, because Kubernetes cannot tell that a name is not root. They must stay the same, because volumes have them.
USER 999:999
# As in etcd's image
WORKDIR /var/lib/etcd
VOLUME /var/lib/pyetcd
EXPOSE 2379 2380
ENTRYPOINT ["container.sh"]
