apiVersion: v2
name: janus
description: An event streaming cluster that speaks the Kafka protocol
version: 0.6.0
appVersion: "0.6.0"
# StatefulSet ordinals that start at 1, and the pod index label.
kubeVersion: ">=1.31.0-0"
