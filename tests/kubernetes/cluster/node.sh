#!/usr/bin/env bash
# node.sh NAME ADDRESS ZONE DIRECTORY IMAGES LOGS: the first process of a node. Runs containerd and the kubelet.
set -euo pipefail
[ $$ -eq 1 ] || { echo "node.sh: only isolate.sh may start this script" >&2 && exit 1; }
readonly NAME=$1 ADDRESS=$2 ZONE=$3 DIRECTORY=$4 IMAGES=$5 LOGS=$6

hostname "$NAME"
echo 1 >/proc/sys/net/ipv4/ip_forward # belongs to the node's network namespace
mkdir "$DIRECTORY"/{lib,log}
mount --bind "$DIRECTORY/lib" /var/lib
mount --bind "$DIRECTORY/log" /var/log
mount --bind /dev/null /dev/kmsg

# With protectKernelDefaults the kubelet writes no kernel setting, but refuses to start unless it reads these values.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp --tmpdir=/run)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done
mount --make-rshared /

containerd --config "$DIRECTORY/containerd.toml" &>"$LOGS/$NAME-containerd.log" &
timeout 60 bash -c 'until ctr version &>/dev/null; do sleep 0.2; done'
shopt -s nullglob
for image in "$IMAGES"/*.tar "$IMAGES/$NAME"/*.tar; do
    ctr --namespace k8s.io images import "$image"
done
kubelet --config "$DIRECTORY/kubelet.yaml" --kubeconfig "$DIRECTORY/kubelet.conf" --node-ip "$ADDRESS" \
    --node-labels "topology.kubernetes.io/zone=$ZONE" --housekeeping-interval 60s &>"$LOGS/$NAME-kubelet.log" &
wait
