apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
# Add operator.yaml for a pod that runs the operator's commands.
resources: [replicas.yaml, edges.yaml]
images:
  # Set these to where you pushed the image of deploy/docker/Dockerfile.
  - { name: tigerchat, newName: example.com/tigerchat, newTag: 0.1.3 }
