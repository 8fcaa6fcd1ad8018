# Receives agent reports on each member, using the member's certificate. It must also include the
# host name that agents use: dnslb pki issue dnslb-0 ... --host dnslb-agents.example.org
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dnslb
spec:
  template:
    spec:
      containers:
        - name: dnslb
          env:
            # Repeated here: $(VAR) expands only variables that are defined earlier in the list.
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: HEALTHD_LISTEN
              value: 0.0.0.0:8443
            - name: HEALTHD_CA
              value: /etc/dnslb/tls/ca.crt
            - name: HEALTHD_CRT
              value: /etc/dnslb/tls/$(POD_NAME).crt
            - name: HEALTHD_KEY
              value: /etc/dnslb/tls/$(POD_NAME).key
          ports:
            - name: healthd
              containerPort: 8443
