# Three brokers that used ZooKeeper, with the one variable that bin/docs/containers.md adds. single.yaml explains the labels.
x-environment: &environment
  MILLRACE_CLUSTER_SEEDS: kafka-1,kafka-2,kafka-3
  KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: INSIDE

services:
  kafka-1:
    image: millrace
    labels: {inside: "kafka-1:9092", host: "localhost:29091"}
    ports: ["29091:29091"]
    environment:
      <<: *environment
      KAFKA_BROKER_ID: 101
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka-1:9092,OUTSIDE://localhost:29091
  kafka-2:
    image: millrace
    ports: ["29092:29092"]
    environment:
      <<: *environment
      KAFKA_BROKER_ID: 102
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka-2:9092,OUTSIDE://localhost:29092
  kafka-3:
    image: millrace
    ports: ["29093:29093"]
    environment:
      <<: *environment
      KAFKA_BROKER_ID: 103
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka-3:9092,OUTSIDE://localhost:29093
