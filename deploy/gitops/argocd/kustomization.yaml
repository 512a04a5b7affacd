# Use this folder as the path of an Argo CD application. The keys are in config.yaml; create it with
# 'kvstore export config/shop/ config.yaml'.

apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: kvstore
resources:
  - apply-keys.yaml
configMapGenerator:
  - name: keys
    files:
      - config.yaml
