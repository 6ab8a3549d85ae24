# For the pods of deploy/kubernetes. Prometheus needs the right to list and watch pods.
rule_files: [alerts.yml]

scrape_configs:
  - job_name: tigerchat
    scrape_interval: 15s
    kubernetes_sd_configs:
      - role: pod
        selectors: [{ role: pod, label: app.kubernetes.io/name=tigerchat }]
    relabel_configs:
      - { source_labels: [__meta_kubernetes_pod_container_port_name], regex: admin, action: keep }
      # Each namespace has a cluster of its own.
      - { source_labels: [__meta_kubernetes_namespace], target_label: job, replacement: tigerchat-$1 }
      - { source_labels: [__meta_kubernetes_pod_name], target_label: instance }
