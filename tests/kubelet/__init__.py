"""The Helm chart and the pod recipes on a real kubelet: ``make test-kubernetes``."""
