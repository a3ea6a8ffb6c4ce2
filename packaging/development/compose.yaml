# Other services reach it under the name `quorate`, and wait for it with `condition: service_healthy`.
services:
  quorate:
    image: quorate:dev
    ports:
      - 127.0.0.1:2181:2181 # ZooKeeper
      - 127.0.0.1:2379:2379 # etcd
      - 127.0.0.1:6379:6379 # Redis
      - 127.0.0.1:9000:9000 # S3
    volumes:
      - quorate:/var/lib/quorate
    environment:
      SHOP_SECRET: only-for-development
      QUORATE_APPLY: |
        [buckets.uploads]
        [users.shop]
        grants = ["s3:uploads"]
        keys.shopkey = { env = "SHOP_SECRET" }
volumes:
  quorate:
