# For rolling back from server 0.1.0 to 0.0.2: see CHANGELOG.md. Server 0.0.2 finds its peers by DNS only, and hangs if it starts
# while a cache still has its pod's previous address. This delays its start until such records have expired.
extraInitContainers:
  - name: wait-for-dns
    # Any image that has `sleep`.
    image: docker.io/library/busybox:1.37
    # Longer than the TTL of the cluster's DNS, which is 30 seconds with kubeadm's CoreDNS.
    command: [sleep, "40"]
    securityContext:
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities: {drop: [ALL]}
