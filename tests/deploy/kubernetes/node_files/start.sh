# shellcheck shell=sh
# Runs a Kubernetes cluster with one node, confined by tests/deploy/containers/confinement.sh.
# node.py has put the programs, the images and the files of this directory into /state.
cd /state || exit
export PATH="/state/bin:$PATH" KUBECONFIG=/state/super-admin.conf
address=10.200.0.1 services=10.96.0.0/12 pki=/state/pki

start() {
    "$@" > "$1.log" 2>&1 &
}

hostname node
for directory in lib log; do mkdir -p var/$directory; mount --bind var/$directory /var/$directory; done

# The kubelet reads the kernel's log, and insists on three kernel settings. It gets private files instead.
mkfifo /dev/kmsg
sleep infinity <> /dev/kmsg &
for setting in kernel/panic=10 kernel/panic_on_oops=1 vm/overcommit_memory=1; do
    file=$(mktemp -p /run)
    echo "${setting#*=}" > "$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done

# There is no default route, so nothing can leave the node.
ip link set lo up
ip link add cni0 address 02:00:00:00:00:01 type bridge
ip address add $address/16 dev cni0
ip link set cni0 up
ip route add $services dev cni0

start containerd --config=containerd.toml
set -- --kubernetes-version="$(kubeadm version -o short)" --apiserver-advertise-address=$address --cert-dir=$pki
kubeadm init phase certs all "$@"
kubeadm init phase kubeconfig super-admin --kubeconfig-dir=/state "$@"
start etcd --data-dir=/run/etcd --listen-client-urls=http://127.0.0.1:12379 --advertise-client-urls=http://127.0.0.1:12379
start kube-apiserver --etcd-servers=http://127.0.0.1:12379 --advertise-address=$address --service-cluster-ip-range=$services \
    --client-ca-file=$pki/ca.crt --tls-cert-file=$pki/apiserver.crt --tls-private-key-file=$pki/apiserver.key \
    --kubelet-client-certificate=$pki/apiserver-kubelet-client.crt --kubelet-client-key=$pki/apiserver-kubelet-client.key \
    --service-account-key-file=$pki/sa.pub --service-account-signing-key-file=$pki/sa.key \
    --service-account-issuer=https://kubernetes.default.svc --kubelet-preferred-address-types=InternalIP
ctr --namespace=k8s.io images import kubernetes-images.tar
until kubectl get --raw=/readyz; do sleep 2; done

start kube-controller-manager --kubeconfig=$KUBECONFIG --leader-elect=false --secure-port=0 --root-ca-file=$pki/ca.crt
start kube-scheduler --kubeconfig=$KUBECONFIG --leader-elect=false --secure-port=0
start kubelet --kubeconfig=$KUBECONFIG --config=kubelet.yaml --node-ip=$address
start coredns -conf Corefile
kubectl create -f volumes.json
kubectl wait --for=create node/node --timeout=5m
start kube-proxy --kubeconfig=$KUBECONFIG --masquerade-all --oom-score-adj=0 \
    --conntrack-max-per-core=0 --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0
kubectl wait --for=condition=Ready node/node --timeout=5m
touch ready
wait
