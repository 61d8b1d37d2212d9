#!/usr/bin/env bash
# sandbox.sh COMMAND...: the first process of the sandbox. Sets up a network without a route out, and runs the command.
set -euo pipefail
[ $$ -eq 1 ] || { echo "sandbox.sh: only isolate.sh may start this script" >&2 && exit 1; }

ip link set lo up
ip link add cluster type bridge
ip address add 10.77.0.1/24 dev cluster
ip link set cluster up
# kube-proxy rewrites the addresses of Services, but only those of packets that have a route.
ip route add 10.96.0.0/16 dev cluster

# No exec: as the first process, the shell reaps orphans.
"$@" &
wait $!
