# Three combined KRaft nodes, numbered from 0. single.yaml explains the labels.
x-environment: &environment
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_LISTENERS: HOST://:9092,PLAINTEXT://:19092,CONTROLLER://:9093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: PLAINTEXT
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CONTROLLER_QUORUM_VOTERS: 0@kafka-0:9093,1@kafka-1:9093,2@kafka-2:9093

services:
  kafka-0:
    image: millrace
    labels: {inside: "kafka-0:19092", host: "localhost:29090"}
    ports: ["29090:9092"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 0
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:29090,PLAINTEXT://kafka-0:19092
  kafka-1:
    image: millrace
    ports: ["29091:9092"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:29091,PLAINTEXT://kafka-1:19092
  kafka-2:
    image: millrace
    ports: ["29092:9092"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:29092,PLAINTEXT://kafka-2:19092
