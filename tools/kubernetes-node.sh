#!/usr/bin/env bash
# Usage: tools/kubernetes-node.sh [NAME=PROGRAM]... -- COMMAND...
#
# Starts a Kubernetes cluster of one node, runs COMMAND on that node, and removes the cluster.
# Each NAME=PROGRAM becomes a container image NAME that contains only that static program.
# COMMAND finds the cluster in KUBECONFIG, and the node's address in NODE_ADDRESS. The node pulls
# from NODE_ADDRESS:30500 without TLS. The program in RESTART_KUBELET restarts the kubelet with its
# arguments as additional flags. The node's logs are in /var/log, and are kept if COMMAND fails.
#
# The node has its own namespaces and no route out, and cannot change the host's kernel settings.
# The script needs root and the programs that step_kubernetes in .ci/run installs.
set -euo pipefail

address=10.200.0.1 pods=10.201.0.0/24 services=10.202.0.0/24

fail() {
  echo "tools/kubernetes-node.sh: $*" >&2
  exit 1
}

# await DESCRIPTION COMMAND... repeats a command until it succeeds.
await() {
  local deadline=$((SECONDS + 120))
  until "${@:2}" >/dev/null 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || fail "$1 did not start within two minutes"
    sleep 0.5
  done
}

daemon() { "$@" >"$work/log/$1.log" 2>&1 & }

# The kubelet creates cgroups at the root of each hierarchy, so the node gets a subtree as its root.
new_cgroups() {
  local controllers path dir
  if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
    # In cgroup v2, the current cgroup cannot delegate controllers, because it has processes.
    cgroups=("/sys/fs/cgroup/${work##*/}")
    mkdir "${cgroups[0]}"
    return
  fi
  while IFS=: read -r _ controllers path; do
    controllers=${controllers#name=}
    dir=/sys/fs/cgroup/${controllers:-unified}${path%/}
    [ -d "$dir" ] || continue
    mkdir "$dir/${work##*/}"
    cgroups+=("$dir/${work##*/}")
    if [ "$controllers" = cpuset ]; then
      cat "$dir/cpuset.cpus" >"${cgroups[-1]}/cpuset.cpus"
      cat "$dir/cpuset.mems" >"${cgroups[-1]}/cpuset.mems"
    fi
  done </proc/self/cgroup
}

clean_up() {
  local status=$? dir
  # The kernel stops all processes of a PID namespace when its first process ends.
  if [ -n "${node:-}" ] && kill -KILL "$node" 2>/dev/null; then wait "$node" || true; fi
  for dir in "${cgroups[@]}"; do
    await "the removal of $dir" find "$dir" -depth -type d -exec rmdir {} +
  done
  if [ "$status" = 0 ]; then
    rm -rf "$work"
  else
    find "$work" -mindepth 1 -maxdepth 1 ! -name log -exec rm -rf {} +
    echo "the node's logs are in $work/log" >&2
  fi
}

isolate() {
  local controllers name setting
  if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
    mount -t sysfs -o ro sysfs /sys
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    mkdir /sys/fs/cgroup/node
    echo $$ >/sys/fs/cgroup/node/cgroup.procs
    sed 's/[^ ]*/+&/g' /sys/fs/cgroup/cgroup.controllers >/sys/fs/cgroup/cgroup.subtree_control
  else
    umount -R /sys/fs/cgroup
    mount -t sysfs -o ro sysfs /sys
    mount -t tmpfs tmpfs /sys/fs/cgroup
    while IFS=: read -r _ controllers _; do
      [ -n "$controllers" ] || continue
      mkdir "/sys/fs/cgroup/${controllers#name=}"
      mount -t cgroup -o "${controllers/name=/none,name=}" cgroup "/sys/fs/cgroup/${controllers#name=}"
      if [[ $controllers = *,* ]]; then
        for name in ${controllers//,/ }; do ln -s "$controllers" "/sys/fs/cgroup/$name"; done
      fi
    done </proc/self/cgroup
  fi

  # Only the settings of the network belong to a namespace. The kubelet insists on certain values
  # for others, so it reads those from files.
  mount --bind /proc/sys/net /proc/sys/net
  mount --rbind /proc/sys /proc/sys
  mount -o remount,bind,ro /proc/sys
  for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1; do
    echo "${setting#*=}" >"$work/${setting//\//.}"
    mount --bind -o ro "$work/${setting//\//.}" "/proc/sys/${setting%=*}"
  done

  mount -t tmpfs tmpfs /run
  mount --bind "$work/lib" /var/lib
  mount --bind "$work/log" /var/log
  mount --make-rshared /

  hostname node
  ip link set lo up
  ip link add node type bridge
  ip address add "$address/32" dev node
  ip link set node up
  ip route add "$services" dev node src "$address"
  echo 1 >/proc/sys/net/ipv4/ip_forward
  # When a local client is refused by a node port, the kernel tracks that connection for two minutes,
  # and also refuses the next one from the same source port.
  iptables -t nat -A OUTPUT -m conntrack --ctstate INVALID # loads connection tracking
  echo 1 >/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_syn_sent
}

# add_user NAME GROUP KUBECONFIG
add_user() {
  local token
  token=$(openssl rand -hex 16)
  echo "$token,$1,$1,$2" >>tokens.csv
  # Without its first line, the file would be parsed as JSON.
  cat >"$3" <<END
---
{apiVersion: v1, kind: Config, current-context: node, contexts: [{name: node, context: {cluster: node, user: user}}],
 clusters: [{name: node, cluster: {server: "https://$address:6443", certificate-authority: $work/cert.pem}}],
 users: [{name: user, user: {token: "$token"}}]}
END
}

# As with kubeadm, the kubelet has only the rights of a node, and the API server issues tokens
# under the name of its Service.
start_control_plane() {
  local name=kubernetes.default.svc.cluster.local
  add_user admin system:masters "$KUBECONFIG"
  add_user system:node:node system:nodes kubelet.kubeconfig
  openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=node -addext "subjectAltName=IP:$address,IP:${services%.*}.1,DNS:$name" \
    -keyout key.pem -out cert.pem 2>/dev/null
  daemon etcd --data-dir /run/etcd
  daemon kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$address" --service-cluster-ip-range "$services" \
    --tls-cert-file cert.pem --tls-private-key-file key.pem --token-auth-file tokens.csv \
    --authorization-mode Node,RBAC --enable-admission-plugins NodeRestriction \
    --service-account-issuer "https://$name" --service-account-key-file key.pem --service-account-signing-key-file key.pem \
    --kubelet-preferred-address-types InternalIP
  await kube-apiserver kubectl get --raw /readyz
  daemon kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 --root-ca-file cert.pem \
    --service-account-private-key-file key.pem --flex-volume-plugin-dir "$work/plugins"
  daemon kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0
  daemon kube-proxy --kubeconfig "$KUBECONFIG" --cluster-cidr "$pods" --oom-score-adj 0 --nodeport-addresses "$address/32" \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
  # The cache has the settings of kubeadm, so names can resolve to old addresses for 30 seconds.
  cat >Corefile <<END
cluster.local {
  bind $address
  kubernetes cluster.local {
    kubeconfig $KUBECONFIG node
    ttl 30
  }
  cache 30
}
END
  daemon coredns
}

# load_image NAME PROGRAM
load_image() {
  local dir
  dir=$(mktemp -d -p "$work")
  install -D "$2" "$dir/root/usr/bin/elliptics-registry"
  tar -C "$dir/root" -cf "$dir/layer.tar" usr
  cat >"$dir/config.json" <<END
{"os": "linux", "architecture": "$(dpkg --print-architecture)",
 "config": {"User": "65532:65532", "Entrypoint": ["/usr/bin/elliptics-registry"], "Env": ["PATH=/usr/bin"], "WorkingDir": "/var/lib/elliptics-registry"},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum <"$dir/layer.tar" | cut -c 1-64)"]}}
END
  echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"$1\"], \"Layers\": [\"layer.tar\"]}]" >"$dir/manifest.json"
  tar -C "$dir" -c manifest.json config.json layer.tar | ctr -n k8s.io images import - >/dev/null
  rm -r "$dir"
}

start_containerd() {
  mkdir -p cni "hosts/$address:30500"
  echo "[host.\"http://$address:30500\"]" >"hosts/$address:30500/hosts.toml"
  cat >cni/pods.conflist <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": {"type": "host-local", "subnet": "$pods", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
  cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
disable_hugetlb_controller = true
disable_apparmor = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "$work/cni"}
registry = {config_path = "$work/hosts"}
END
  daemon containerd --config containerd.toml
  await containerd ctr version
  echo 'package main; import "time"; func main() { time.Sleep(1 << 62) }' >pause.go
  CGO_ENABLED=0 "${GO:-go}" build -o pause pause.go
  load_image localhost/pause:1 pause
}

start_kubelet() {
  local i
  cat >kubelet.yml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
clusterDNS: [$address]
clusterDomain: cluster.local
resolvConf: ""
failSwapOn: false
oomScoreAdj: 0
evictionHard: {memory.available: 1Mi}
imageGCHighThresholdPercent: 100
syncFrequency: 10s
volumePluginDir: $work/plugins
END
  # The kubelet would use the logins in the home directory for every pull. The lock makes a new
  # kubelet wait until the previous one has ended.
  cat >"$RESTART_KUBELET" <<END
#!/bin/sh
cd "$work"
[ ! -e kubelet.pid ] || kill -KILL "\$(cat kubelet.pid)"
HOME=$work flock --no-fork kubelet.lock \\
  kubelet --config kubelet.yml --kubeconfig kubelet.kubeconfig --node-ip $address "\$@" >>log/kubelet.log 2>&1 &
echo \$! >kubelet.pid
END
  chmod +x "$RESTART_KUBELET"
  "$RESTART_KUBELET"
  # Nothing provisions volumes here, so there are enough for each claim to get a new one.
  {
    cat <<END
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
allowVolumeExpansion: true
END
    for i in {1..30}; do
      mkdir -p "volumes/$i"
      cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: local-$i}
spec:
  storageClassName: local
  capacity: {storage: 1Ti}
  accessModes: [ReadWriteOnce]
  local: {path: $work/volumes/$i}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}
END
    done
  } | kubectl create -f - >/dev/null
  await kubelet kubectl wait --for condition=Ready node/node --timeout 1s
}

if [ $$ != 1 ]; then
  [ "$(id -u)" = 0 ] || fail "run this script as root"
  [[ " $* " = *" -- "?* ]] || fail "usage: [NAME=PROGRAM]... -- COMMAND..."
  work=$(mktemp -d -t kubernetes-node.XXXXXX) cgroups=()
  trap clean_up EXIT
  mkdir "$work/lib" "$work/log"
  new_cgroups
  (
    for dir in "${cgroups[@]}"; do echo "$BASHPID" >"$dir/cgroup.procs"; done
    exec unshare --net --mount --pid --uts --ipc --cgroup --kill-child --mount-proc "$0" "$work" "$@"
  ) &
  node=$!
  wait "$node"
  exit
fi

work=$1
shift
export KUBECONFIG=$work/kubeconfig KUBECACHEDIR=$work/cache NODE_ADDRESS=$address RESTART_KUBELET=$work/restart-kubelet
isolate
pushd "$work" >/dev/null
start_control_plane
start_containerd
start_kubelet
popd >/dev/null
while [ "$1" != -- ]; do
  load_image "${1%%=*}" "${1#*=}"
  shift
done
"${@:2}"
