# Template: nodes.py fills in the variables.
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: $authority}}
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
clusterDNS: [$control_plane]
clusterDomain: cluster.local
resolvConf: ""
# A changed Secret reaches its pods in seconds instead of a minute.
syncFrequency: 5s

# Leave the machine alone.
protectKernelDefaults: true
makeIPTablesUtilChains: false
oomScoreAdj: 0
volumePluginDir: /var/lib/volume-plugins

# The sandbox's cgroup has no controllers.
cgroupsPerQOS: false
enforceNodeAllocatable: []

# The machine's swap, memory and disk space are not under test.
failSwapOn: false
localStorageCapacityIsolation: false
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 0%}
