# One registry with an embedded node and one volume, for small clusters and for
# images that can be pushed again. The registry is unavailable while the pod is
# rescheduled.
#
#   kubectl create namespace registry
#   kubectl -n registry apply -f single.yml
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
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: registry
  labels: {app.kubernetes.io/name: elliptics-registry}
spec:
  serviceName: registry
  replicas: 1 # do not increase: each replica would have separate images
  selector:
    matchLabels: {app.kubernetes.io/name: elliptics-registry, app.kubernetes.io/component: registry}
  template:
    metadata:
      labels: {app.kubernetes.io/name: elliptics-registry, app.kubernetes.io/component: registry}
    spec:
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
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
            httpGet: {path: /readyz, port: registry}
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
          configMap: {name: registry}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
