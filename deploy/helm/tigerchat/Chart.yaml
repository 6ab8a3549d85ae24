apiVersion: v2
name: tigerchat
description: A distributed, fault-tolerant chat backend
type: application
version: 0.1.3
appVersion: 0.1.3
# For a preStop hook that sleeps without a shell.
kubeVersion: ">=1.30.0-0"
