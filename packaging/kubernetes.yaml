# Three nodes on Kubernetes 1.31 or later, each with a volume of its own. docs/operate/kubernetes.md
# shows how to create the secrets, revoke a certificate, and replace a node whose volume is lost.
apiVersion: v1
kind: ConfigMap
metadata:
  name: plimsoll
data:
  # Which node runs in which pod. A node's number comes from the certificate in its pod's secret.
  PLIMSOLL_PEERS: 1=plimsoll-1.plimsoll:7400,2=plimsoll-2.plimsoll:7400,3=plimsoll-3.plimsoll:7400
---
apiVersion: v1
kind: Service
metadata:
  name: plimsoll
  labels: { app: plimsoll }
spec:
  clusterIP: None
  # Nodes look for each other before they are ready.
  publishNotReadyAddresses: true
  selector: { app: plimsoll }
  ports:
    - { name: quic, port: 7400, protocol: UDP }
    - { name: https, port: 7443, protocol: TCP }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: plimsoll
spec:
  # A majority must stay.
  maxUnavailable: 1
  selector:
    matchLabels: { app: plimsoll }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: plimsoll
spec:
  serviceName: plimsoll
  replicas: 3
  # Pod N uses the secret plimsoll-node-N.
  ordinals: { start: 1 }
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: plimsoll }
  template:
    metadata:
      labels: { app: plimsoll }
      annotations: { prometheus.io/scrape: "true", prometheus.io/scheme: https, prometheus.io/port: "7443" }
    spec:
      terminationGracePeriodSeconds: 15
      securityContext: { runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532, fsGroupChangePolicy: OnRootMismatch }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: plimsoll }
      automountServiceAccountToken: false
      initContainers:
        # The key is copied, because a node refuses one that its group can read. The other files are
        # linked, so that the node sees changes of the secret, and a revoked.txt that appears later.
        - name: prepare
          image: busybox:1.37
          command: [sh, -ceu]
          args:
            - |
              umask 077
              pod="${HOSTNAME##*-}"
              mkdir -p /disk/node /run/plimsoll/credentials
              chmod 700 /disk/node
              # As a proposal, the genesis begins a cluster only if all its members have empty volumes.
              rm -rf /disk/node/proposal
              if [ -e /genesis/genesis ] && [ ! -e /disk/node/genesis ]; then
                mkdir /disk/node/proposal
                cp /genesis/* /disk/node/proposal/
              fi
              cp -f /credentials/*/key.pem /run/plimsoll/credentials/key.pem
              for file in certificate.pem authority.pem revoked.txt; do
                ln -sf "/credentials/$pod/$file" "/run/plimsoll/credentials/$file"
              done
          volumeMounts:
            - { name: disk, mountPath: /disk }
            - { name: run, mountPath: /run/plimsoll }
            - { name: genesis, mountPath: /genesis, readOnly: true }
            # Only this pod's directory of the volume is mounted.
            - { name: keys, mountPath: /credentials/own, subPathExpr: "$(POD)", readOnly: true }
          env:
            - name: POD
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
          securityContext: { readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
      containers:
        - name: plimsoll
          image: plimsoll
          args: [serve, --folder, /disk/node, --credentials, /run/plimsoll/credentials]
          envFrom:
            - configMapRef: { name: plimsoll }
            # Names the first members, which begin a cluster only if all of them have empty volumes.
            - secretRef: { name: plimsoll-founding, optional: true }
          env:
            - name: POD
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: PLIMSOLL_ADVERTISE, value: "$(POD).plimsoll:7400" }
            - { name: PLIMSOLL_HTTPS, value: "0.0.0.0:7443" }
            - { name: PLIMSOLL_HTTP_TOKENS, value: /tokens/tokens }
          ports:
            - { name: quic, containerPort: 7400, protocol: UDP }
            - { name: https, containerPort: 7443, protocol: TCP }
          # Ten minutes to start. It asks /livez, because a node that waits to join is not ready.
          startupProbe: { httpGet: { path: /livez, port: https, scheme: HTTPS }, periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 120 }
          livenessProbe: { httpGet: { path: /livez, port: https, scheme: HTTPS }, periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 6 }
          readinessProbe: { httpGet: { path: /readyz, port: https, scheme: HTTPS }, periodSeconds: 5, timeoutSeconds: 5 }
          resources:
            requests: { cpu: "1", memory: 2Gi }
            limits: { memory: 4Gi }
          securityContext: { readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: disk, mountPath: /disk }
            - { name: run, mountPath: /run/plimsoll, readOnly: true }
            - { name: certificates, mountPath: /credentials, readOnly: true }
            - { name: tokens, mountPath: /tokens, readOnly: true }
      volumes:
        - { name: run, emptyDir: { medium: Memory } }
        - { name: tokens, secret: { secretName: plimsoll-tokens } }
        # Only a cluster with groups needs it, and only until it runs.
        - { name: genesis, secret: { secretName: plimsoll-groups, optional: true } }
        - name: keys
          projected:
            sources:
              - secret: { name: plimsoll-node-1, items: [{ key: key.pem, path: plimsoll-1/key.pem }] }
              - secret: { name: plimsoll-node-2, items: [{ key: key.pem, path: plimsoll-2/key.pem }] }
              - secret: { name: plimsoll-node-3, items: [{ key: key.pem, path: plimsoll-3/key.pem }] }
        # Nothing here is secret. The sources are optional because revoked.txt may be missing.
        - name: certificates
          projected:
            sources:
              - secret:
                  name: plimsoll-node-1
                  optional: true
                  items:
                    - { key: certificate.pem, path: 1/certificate.pem }
                    - { key: authority.pem, path: 1/authority.pem }
                    - { key: revoked.txt, path: 1/revoked.txt }
              - secret:
                  name: plimsoll-node-2
                  optional: true
                  items:
                    - { key: certificate.pem, path: 2/certificate.pem }
                    - { key: authority.pem, path: 2/authority.pem }
                    - { key: revoked.txt, path: 2/revoked.txt }
              - secret:
                  name: plimsoll-node-3
                  optional: true
                  items:
                    - { key: certificate.pem, path: 3/certificate.pem }
                    - { key: authority.pem, path: 3/authority.pem }
                    - { key: revoked.txt, path: 3/revoked.txt }
  volumeClaimTemplates:
    - metadata: { name: disk }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 100Gi } }
