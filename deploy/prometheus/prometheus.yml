rule_files: [alerts.yml]

scrape_configs:
  - job_name: tigerchat
    scrape_interval: 15s
    static_configs:
      # The admin port of every node, relay and bridge.
      - targets: ["chat1.example.com:7880", "chat2.example.com:7880", "chat3.example.com:7880"]
