# Overrides for `compose.yaml` that select ZooKeeper mode. The quorum voters setting is ignored.

x-zookeeper: &zookeeper
  image: zookeeper:3.8
  restart: unless-stopped

x-ensemble: &ensemble
  ZOO_SERVERS: server.1=zookeeper-1:2888:3888;2181 server.2=zookeeper-2:2888:3888;2181 server.3=zookeeper-3:2888:3888;2181
  ZOO_TICK_TIME: "100"
  ZOO_SYNC_LIMIT: "4"
  ZOO_INIT_LIMIT: "100"
  ZOO_MAX_CLIENT_CNXNS: "0"
  ZOO_4LW_COMMANDS_WHITELIST: srvr,ruok,mntr,stat
  ZOO_CFG_EXTRA: maxSessionTimeout=40000

x-controller: &controller
  depends_on: [zookeeper-1, zookeeper-2, zookeeper-3]
  environment:
    KAFKA_ZOOKEEPER_CONNECT: zookeeper-1:2181,zookeeper-2:2181,zookeeper-3:2181/janus
    KAFKA_ZOOKEEPER_SESSION_TIMEOUT_MS: "3000"

services:
  controller-101: *controller
  controller-102: *controller
  controller-103: *controller

  zookeeper-1:
    <<: *zookeeper
    environment:
      <<: *ensemble
      ZOO_MY_ID: "1"
    volumes: [zookeeper-1:/data, zookeeper-1-log:/datalog]

  zookeeper-2:
    <<: *zookeeper
    environment:
      <<: *ensemble
      ZOO_MY_ID: "2"
    volumes: [zookeeper-2:/data, zookeeper-2-log:/datalog]

  zookeeper-3:
    <<: *zookeeper
    environment:
      <<: *ensemble
      ZOO_MY_ID: "3"
    volumes: [zookeeper-3:/data, zookeeper-3-log:/datalog]

volumes:
  zookeeper-1:
  zookeeper-1-log:
  zookeeper-2:
  zookeeper-2-log:
  zookeeper-3:
  zookeeper-3-log:
