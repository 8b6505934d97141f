# A node on each machine of a cluster. docs/guides/containers.md has the steps that build and push the image
# of packaging/Dockerfile, put its name here, and create the secret with the invitation.
apiVersion: v1
kind: Service
metadata:
  name: id-node
spec:
  # Headless: the name resolves to the addresses of the pods.
  clusterIP: None
  # A pod is ready only once it has a peer, so it must be listed before that.
  publishNotReadyAddresses: true
  selector: { app: id-node }
  ports:
    - { name: id, port: 4433, protocol: UDP }
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: id-node
spec:
  selector:
    matchLabels: { app: id-node }
  template:
    metadata:
      labels: { app: id-node }
    spec:
      # Lets peers outside the cluster reach the nodes, and the kubelet probe them on loopback.
      hostNetwork: true
      # Without this, a pod on the host's network would use the machine's name servers.
      dnsPolicy: ClusterFirstWithHostNet
      # fsGroup makes the invitation readable. On a persistent volume it also changes the mode of
      # the keys, which the node restores.
      securityContext: { runAsUser: 65532, runAsNonRoot: true, fsGroup: 65532 }
      # The kubelet creates the data directory for root.
      initContainers:
        - name: own-data
          image: id-node:local
          command: [sh, -c, "chown 65532:65532 /var/lib/id-node && chmod 700 /var/lib/id-node"]
          securityContext: { runAsUser: 0, runAsNonRoot: false }
          volumeMounts:
            - { name: data, mountPath: /var/lib/id-node }
      containers:
        - name: id-node
          image: id-node:local
          # In an IPv6 cluster, --bind to [::]. Keep --http on loopback: it shows the members to any caller.
          args: [join, --file=/run/secrets/id/invitation, "--bind=0.0.0.0:4433", "--http=127.0.0.1:9479", "--bootstrap-dns=id-node:4433", --no-mdns]
          env:
            - name: ID_NODE_NAME
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
          # The server starts after the join, which waits for up to ten minutes for a busy member.
          startupProbe:
            httpGet: { host: 127.0.0.1, path: /livez, port: 9479 }
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { host: 127.0.0.1, path: /livez, port: 9479 }
          readinessProbe:
            # A rollout waits until the new pod has joined, so a faulty one stops at the first pod.
            httpGet: { host: 127.0.0.1, path: "/readyz?min_peers=1", port: 9479 }
          volumeMounts:
            - { name: data, mountPath: /var/lib/id-node }
            - { name: secret, mountPath: /run/secrets/id, readOnly: true }
      volumes:
        # The identity stays with the machine. /var/lib/id-node there belongs to the systemd unit.
        - name: data
          hostPath: { path: /var/lib/id-node-pod, type: DirectoryOrCreate }
        - name: secret
          secret: { secretName: id-node, defaultMode: 0440 }
