apiVersion: v2
name: ranch
description: A replicated store for scrolls at phext coordinates. See docs/how-to/kubernetes.md.
version: 0.10.0-dev
kubeVersion: ">=1.30.0-0"
