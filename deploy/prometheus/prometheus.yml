rule_files: [alerts.yml]

scrape_configs:
  - job_name: tigerchat
    scrape_interval: 15s
    static_configs:
      # The admin port of every node, relay, bridge and search service.
      - targets: ["chat1.example.com:7880", "chat2.example.com:7880", "chat3.example.com:7880"]
