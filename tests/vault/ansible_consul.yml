# Input of ansible_modules.py. The tags are the steps; `round` is 1 or 2.
- hosts: localhost
  gather_facts: false
  collections: [community.general]
  vars:
    server: &server {host: 127.0.0.1, port: "{{ consul_port }}"}
  tasks:
    - tags: [apply]
      block:
        - name: write a key twice
          consul_kv: {<<: *server, key: mail/port, value: "{{ 586 + round }}", flags: "7"}
          loop: [1, 2]
        - name: write with an old index
          consul_kv: {<<: *server, key: mail/port, value: "25", cas: "0"}
        - name: read a folder
          consul_kv: {<<: *server, key: mail/, recurse: true}
        - name: look up
          debug:
            msg: "{{ lookup('community.general.consul_kv', 'mail/port', host='127.0.0.1', port=consul_port) }}"
        - name: register a service twice
          consul_agent_service:
            <<: *server
            name: mailer
            id: mailer-a
            address: 192.0.2.1
            service_port: "{{ 7000 + round }}"
            tags: ["round-{{ round }}"]
            meta: {queue: out}
            weights: {passing: "{{ 5 * round }}", warning: 1}
          loop: [1, 2]
        - name: register a check twice
          consul_agent_check:
            <<: *server
            name: Queue, round {{ round }}
            id: queue
            service_id: mailer-a
            notes: Set by the mailer
            ttl: 1h
          loop: [1, 2]
        - name: register a TCP check twice
          consul_agent_check:
            <<: *server
            name: Port
            id: port
            service_id: mailer-a
            tcp: "{{ lookup('env', 'TARGET') }}"
            interval: "{{ 4 + round }}s"
            timeout: 20s
          loop: [1, 2]
        - name: create a session
          consul_session: {<<: *server, name: deploy, ttl: 3600, delay: 0, behavior: release}
          register: session
        - name: lock
          consul_kv:
            {<<: *server, key: lock, value: "{{ round }}", state: acquire, session: "{{ session.session_id }}"}
        - name: list the sessions
          consul_session: {<<: *server, state: list}
        - name: read the session
          consul_session: {<<: *server, state: info, id: "{{ session.session_id }}"}
        - name: unlock
          consul_kv:
            {<<: *server, key: lock, value: free, state: release, session: "{{ session.session_id }}"}
        - name: end the session
          consul_session: {<<: *server, state: absent, id: "{{ session.session_id }}"}
    - tags: [destroy]
      block:
        - name: delete a folder twice
          consul_kv: {<<: *server, key: mail/, recurse: true, state: absent}
          loop: [1, 2]
        - name: deregister a check twice
          consul_agent_check: {<<: *server, id: queue, state: absent}
          loop: [1, 2]
        - name: deregister a service twice
          consul_agent_service: {<<: *server, id: mailer-a, state: absent}
          loop: [1, 2]
