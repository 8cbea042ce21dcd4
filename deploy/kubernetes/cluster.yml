# A cluster of three registries, each with all images on its own volume and
# machine. It survives the loss of any one. Requires Kubernetes 1.31 or later.
#
#   kubectl create namespace registry
#   elliptics-registry cluster secret > cluster.secret
#   kubectl -n registry create secret generic registry --from-file=cluster.secret
#   kubectl -n registry apply -f cluster.yml
#   kubectl -n registry port-forward service/registry 5000:5000
#
# Replace elliptics-registry:latest with the image that you have pushed to a
# registry (docs/guide/10-kubernetes.md). To give other machines access, add an Ingress with
# TLS and authentication, or configure http.tls and auth.
apiVersion: v1
kind: ConfigMap
metadata:
  name: registry
  labels: {app.kubernetes.io/name: elliptics-registry}
data:
  config.yml: |
    version: 0.1
    log:
      level: info
      formatter: json
    http:
      addr: :5000
      draintimeout: 25s
    storage:
      delete:
        enabled: true
      elliptics:
        embedded: /var/lib/elliptics-registry
        cluster: [registry-0.machines, registry-1.machines, registry-2.machines]
        secret: /etc/elliptics-registry/cluster.secret
---
apiVersion: v1
kind: Service
metadata:
  name: registry
  labels: {app.kubernetes.io/name: elliptics-registry}
spec:
  selector: {app.kubernetes.io/name: elliptics-registry, app.kubernetes.io/component: registry}
  ports:
    - {name: registry, port: 5000, targetPort: registry}
---
# Gives each registry a DNS name, which its peers can resolve before it is
# ready.
apiVersion: v1
kind: Service
metadata:
  name: machines
  labels: {app.kubernetes.io/name: elliptics-registry}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: elliptics-registry, app.kubernetes.io/component: registry}
  ports:
    - {name: cluster, port: 5010, targetPort: cluster}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: registry
  labels: {app.kubernetes.io/name: elliptics-registry}
spec:
  maxUnavailable: 1 # the other two are a majority
  selector:
    matchLabels: {app.kubernetes.io/name: elliptics-registry, app.kubernetes.io/component: registry}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: registry
  labels: {app.kubernetes.io/name: elliptics-registry}
spec:
  serviceName: machines
  replicas: 3
  podManagementPolicy: Parallel # no pod becomes ready until its peers have started
  minReadySeconds: 10 # time to become a voter before the next pod restarts
  selector:
    matchLabels: {app.kubernetes.io/name: elliptics-registry, app.kubernetes.io/component: registry}
  template:
    metadata:
      labels: {app.kubernetes.io/name: elliptics-registry, app.kubernetes.io/component: registry}
    spec:
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      affinity: # one per machine
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: elliptics-registry, app.kubernetes.io/component: registry}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # With another SELinux level, the backup job would take the volume from the registry.
        seLinuxOptions: {level: "s0:c655,c932"}
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: registry
          image: elliptics-registry:latest
          args: [serve, --config, /etc/elliptics-registry/config.yml, --remember, /var/lib/elliptics-registry-known/registry]
          env:
            - {name: REGISTRY_AUTH, value: none} # every pod can push and delete; remove this when you add logins
          ports:
            - {name: registry, containerPort: 5000}
            - {name: cluster, containerPort: 5010}
          lifecycle:
            preStop: {sleep: {seconds: 5}} # wait until the Service stops sending requests to this pod
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          startupProbe:
            httpGet: {path: /startupz, port: registry}
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: registry}
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: "/readyz?quorum", port: registry}
            timeoutSeconds: 10
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 1Gi}
          volumeMounts:
            - {name: config, mountPath: /etc/elliptics-registry, readOnly: true}
            - {name: data, mountPath: /var/lib/elliptics-registry}
            - {name: known, mountPath: /var/lib/elliptics-registry-known}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: known, emptyDir: {}} # survives a reboot, so that a missing local volume is detected
        - name: config
          projected:
            sources:
              - configMap: {name: registry}
              - secret: {name: registry, items: [{key: cluster.secret, path: cluster.secret, mode: 0440}]}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
# Dated exports on a volume of their own: docs/guide/06-back-up-and-watch.md.
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: backup
  labels: {app.kubernetes.io/name: elliptics-registry}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 200Gi}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: backup
  labels: {app.kubernetes.io/name: elliptics-registry}
spec:
  schedule: "0 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 1
      ttlSecondsAfterFinished: 86400 # a claim cannot be deleted while a finished pod names it
      template:
        metadata:
          labels: {app.kubernetes.io/name: elliptics-registry, app.kubernetes.io/component: maintenance}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          affinity: # run on the first registry's machine, to read its volume
            podAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                - topologyKey: kubernetes.io/hostname
                  labelSelector:
                    matchLabels: {statefulset.kubernetes.io/pod-name: registry-0}
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            seLinuxOptions: {level: "s0:c655,c932"} # the registry's level
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: elliptics-registry:latest
              args: [export, /var/backups/elliptics-registry, --snapshot, --keep, "14", --verify, --config, /etc/elliptics-registry/config.yml]
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              resources:
                requests: {cpu: 50m, memory: 128Mi}
                limits: {memory: 1Gi}
              volumeMounts:
                - {name: config, mountPath: /etc/elliptics-registry, readOnly: true}
                - {name: data, mountPath: /var/lib/elliptics-registry}
                - {name: backup, mountPath: /var/backups/elliptics-registry}
          volumes:
            - name: config
              configMap: {name: registry}
            - name: data
              persistentVolumeClaim: {claimName: data-registry-0}
            - name: backup
              persistentVolumeClaim: {claimName: backup}
