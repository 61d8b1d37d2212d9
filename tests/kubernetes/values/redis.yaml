config:
  store:
    kind: redis
    redis:
      urls: ["redis://primary.redis:6379"]
redis: {existingSecret: redis}
