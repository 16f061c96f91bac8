# A ring of three. docs/CONTAINERS.md makes the Secret, and has the steps for scaling.
apiVersion: v1
kind: Service
metadata: {name: chordite}
spec:
  clusterIP: None
  # Nodes have to find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: chordite}
  ports:
    - {name: peers, port: 7501}
---
apiVersion: v1
kind: Service
metadata: {name: chordite-clients}
spec:
  selector: {app: chordite}
  ports:
    - {name: redis, port: 7301}
    - {name: redis-cluster, port: 7701}
    - {name: https, port: 7801}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: chordite}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: chordite}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: chordite}
spec:
  serviceName: chordite
  # A pod has to leave the ring before this is lowered.
  replicas: 3
  # No pod of a new ring is ready before all of them run.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: chordite}
  template:
    metadata:
      labels: {app: chordite}
    spec:
      # The wait of preStop, and a minute for the node to stop.
      terminationGracePeriodSeconds: 360
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 7501
        # This mostly means epoll. For io_uring, put seccomp.json on the machines and write
        # {type: Localhost, localhostProfile: seccomp.json}.
        seccompProfile: {type: RuntimeDefault}
      # One machine with two pods would take the majority of some slots with it. A pod that finds no
      # machine of its own stays Pending. For a trial on fewer machines, delete this block.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: chordite}
      containers:
        - name: chordite
          image: chordite
          imagePullPolicy: IfNotPresent
          args: [serve, -c, /etc/chordite/$(POD).node.ini]
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: CHORDITE_PASSWORD
              valueFrom:
                secretKeyRef: {name: chordite, key: password}
            - {name: CHORDITE_HOSTKEY, value: /etc/chordite/$(POD).key.pem}
            - {name: CHORDITE_HOSTCERT, value: /etc/chordite/$(POD).cert.pem}
            - {name: CHORDITE_CLIENT_KEY, value: $(CHORDITE_HOSTKEY)}
            - {name: CHORDITE_CLIENT_CERT, value: $(CHORDITE_HOSTCERT)}
            - {name: CHORDITE_DATA_DIR, value: /var/lib/chordite/data}
            - {name: CHORDITE_ADMIN_ADDRESS, value: "0.0.0.0:7601"}
            - {name: CHORDITE_SHARDS, value: "2"}
          ports:
            - {name: admin, containerPort: 7601}
          lifecycle:
            # In an update, this waits until the pod that restarted before has caught up.
            preStop:
              exec:
                command: [chordite, ready, --to-stop, --or-outside, --wait, 5m]
          livenessProbe:
            httpGet: {path: /livez, port: admin}
            timeoutSeconds: 5
          # A pod gets clients as soon as it can relay. The pace of an update comes from preStop.
          readinessProbe:
            httpGet: {path: "/readyz?serving", port: admin}
            periodSeconds: 2
            failureThreshold: 2
            timeoutSeconds: 5
          resources:
            requests: {cpu: 500m}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: bundles, mountPath: /etc/chordite, readOnly: true}
            - {name: data, mountPath: /var/lib/chordite}
      volumes:
        - name: bundles
          secret: {secretName: chordite, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 5Gi}
