apiVersion: v2
name: headwater
description: An event log that speaks the Kafka protocol
type: application
version: 0.1.0
appVersion: "0.1.0"
# For the label with the index of a pod.
kubeVersion: ">=1.28.0-0"
keywords: [kafka, event-streaming]
