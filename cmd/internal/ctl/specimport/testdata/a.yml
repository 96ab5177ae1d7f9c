scope: orders_db
namespace: /service/
name: db-a

restapi:
  listen: 10.0.0.11:8008
  connect_address: 10.0.0.11:8008
  authentication:
    username: patroni
    password: hidden

etcd3:
  hosts: 10.0.0.11:2379,10.0.0.12:2379

bootstrap:
  dcs:
    ttl: 30
    postgresql:
      parameters:
        max_connections: 50
  pg_hba:
    - host all all 0.0.0.0/0 md5

postgresql:
  listen: "10.0.0.11,127.0.0.1:5433"
  connect_address: 10.0.0.11:5433
  data_dir: /var/lib/postgresql/15/orders
  bin_dir: /opt/pgsql/bin
  pgpass: /tmp/pgpass
  authentication:
    replication: {username: replicator, password: hidden}
    superuser: {username: admin, password: hidden}
  parameters:
    unix_socket_directories: /var/run/postgresql
    max_connections: 10 # Patroni ignores it here
    work_mem: 8MB
    log_connections: true
  callbacks:
    on_role_change: /usr/local/bin/move-address

watchdog:
  mode: automatic

tags:
  clonefrom: true
  nosync: false
  rack: r1
