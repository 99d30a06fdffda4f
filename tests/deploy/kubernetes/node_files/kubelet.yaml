apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
clusterDNS: [10.200.0.1]
clusterDomain: cluster.local
authentication: {x509: {clientCAFile: /state/pki/ca.crt}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
# These work without CAP_SYS_RESOURCE.
featureGates: {KubeletInUserNamespace: true}
oomScoreAdj: 0
maxOpenFiles: 20000
# The host's memory and disks are not the kubelet's business.
failSwapOn: false
evictionHard: {memory.available: 1Mi}
imageGCHighThresholdPercent: 100
localStorageCapacityIsolation: false
