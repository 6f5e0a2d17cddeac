# Three members on one machine, with TLS and authentication. See docs/operate/containers.md.
name: confman

x-member: &member
  image: ${CONFMAN_IMAGE:-localhost/confman}
  restart: unless-stopped
  user: "65532:65532"
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 30s
  secrets: [ca.crt, tls.crt, tls.key, seal.key, root-password]
  healthcheck:
    # The image has no curl.
    test:
      - CMD
      - bash
      - -c
      - >-
        exec 3<>/dev/tcp/127.0.0.1/2381 &&
        printf 'GET /health/ready?prefer=unsealed HTTP/1.1\r\nHost: localhost\r\n\r\n' >&3 &&
        head -n 1 <&3 | grep -q ' 200'
    interval: 5s
    timeout: 3s

x-settings: &settings
  CONFMAN_DATA_DIR: /var/lib/confman/data
  CONFMAN_INITIAL_CLUSTER: n1=n1:2380,n2=n2:2380,n3=n3:2380
  CONFMAN_AUTO_JOIN: "true"
  CONFMAN_LISTEN: 0.0.0.0:2379
  CONFMAN_LISTEN_PEERS: 0.0.0.0:2380
  CONFMAN_LISTEN_METRICS: http://0.0.0.0:2381
  CONFMAN_CERT_FILE: /run/secrets/tls.crt
  CONFMAN_KEY_FILE: /run/secrets/tls.key
  CONFMAN_PEER_CERT_FILE: /run/secrets/tls.crt
  CONFMAN_PEER_KEY_FILE: /run/secrets/tls.key
  CONFMAN_PEER_TRUSTED_CA_FILE: /run/secrets/ca.crt
  CONFMAN_PEER_CERT_ALLOWED_HOSTNAME: n1
  CONFMAN_SEAL_KEY_FILE: /run/secrets/seal.key
  CONFMAN_INITIAL_ROOT_PASSWORD_FILE: /run/secrets/root-password
  CONFMAN_AUTO_COMPACTION_RETENTION: 7d
  CONFMAN_BACKUP_DIR: /var/lib/confman/backups
  CONFMAN_AUDIT_LOG: /var/lib/confman/audit.log

services:
  n1:
    <<: *member
    environment:
      <<: *settings
      CONFMAN_NAME: n1
      CONFMAN_ADVERTISE_CLIENT: https://n1:2379
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["n1:/var/lib/confman"]
  n2:
    <<: *member
    environment:
      <<: *settings
      CONFMAN_NAME: n2
      CONFMAN_ADVERTISE_CLIENT: https://n2:2379
    ports: ["127.0.0.1:2381:2379"]
    volumes: ["n2:/var/lib/confman"]
  n3:
    <<: *member
    environment:
      <<: *settings
      CONFMAN_NAME: n3
      CONFMAN_ADVERTISE_CLIENT: https://n3:2379
    ports: ["127.0.0.1:2383:2379"]
    volumes: ["n3:/var/lib/confman"]

volumes: {n1: {}, n2: {}, n3: {}}

secrets:
  ca.crt:
    file: ${CONFMAN_SECRETS:?set it to the directory that make-secrets created}/ca.crt
  tls.crt:
    file: ${CONFMAN_SECRETS:?set it to the directory that make-secrets created}/tls.crt
  tls.key:
    file: ${CONFMAN_SECRETS:?set it to the directory that make-secrets created}/tls.key
  seal.key:
    file: ${CONFMAN_SECRETS:?set it to the directory that make-secrets created}/seal.key
  root-password:
    file: ${CONFMAN_SECRETS:?set it to the directory that make-secrets created}/root-password
