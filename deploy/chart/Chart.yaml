apiVersion: v2
name: pyetcd
description: An etcd-compatible key-value store, with TLS and authentication from the first start
version: 2.0.0
