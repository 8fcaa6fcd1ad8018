apiVersion: v2
name: dnslb
description: A DNS failover controller that keeps only healthy endpoints in DNS
type: application
version: 0.14.0
appVersion: 0.14.0
kubeVersion: ">=1.27.0-0"
