# Input of ansible_modules.py. The tags are the steps; `round` is 1 or 2.
- hosts: localhost
  gather_facts: false
  collections: [community.hashi_vault]
  tasks:
    - tags: [apply]
      block:
        - name: write a secret
          vault_kv2_write:
            path: mail/smtp
            data: {login: postmaster, port: "{{ 586 + round }}", hosts: [mx-one, mx-two]}
            read_before_write: true
        - name: write it unchanged
          vault_kv2_write:
            path: mail/smtp
            data: {login: postmaster, port: "{{ 586 + round }}", hosts: [mx-one, mx-two]}
            read_before_write: true
        - name: write with an old version, which fails
          vault_kv2_write: {path: mail/smtp, data: {login: nobody}, cas: 0}
          ignore_errors: true
        - name: read the first version
          vault_kv2_get: {path: mail/smtp, version: 1}
        - name: list
          vault_list: {path: secret/metadata/mail}
        - name: mount
          vault_write: {path: "{{ item.path }}", data: "{{ item.data }}"}
          when: round == 1
          loop:
            - {path: sys/mounts/legacy, data: {type: kv}}
            - {path: sys/auth/machines, data: {type: approle}}
            - {path: sys/auth/staff, data: {type: userpass}}
        - name: write to any path
          vault_write: {path: "{{ item.path }}", data: "{{ item.data }}"}
          loop:
            - {path: legacy/licence, data: {seats: "{{ round }}0"}}
            - path: sys/policies/acl/mailer
              data: {policy: 'path "secret/data/mail/*" { capabilities = ["read"] }'}
            - path: auth/machines/role/mailer
              data: {token_policies: [mailer], token_ttl: "{{ round }}h"}
            - {path: auth/machines/role/mailer/role-id, data: {role_id: "mailer-{{ round }}"}}
            - {path: auth/machines/role/mailer/custom-secret-id, data: {secret_id: "s-{{ round }}"}}
            - {path: auth/staff/users/kim, data: {password: "pw-{{ round }}", token_policies: mailer}}
        - name: read version 1 of KV
          vault_kv1_get: {engine_mount_point: legacy, path: licence}
        - name: read after a login by AppRole
          vault_read:
            path: secret/data/mail/smtp
            auth_method: approle
            mount_point: machines
            role_id: mailer-{{ round }}
            secret_id: s-{{ round }}
        - name: log in with a password
          vault_login:
            {auth_method: userpass, mount_point: staff, username: kim, password: "pw-{{ round }}"}
        - name: create a token
          vault_token_create: {policies: [mailer], ttl: 2h, orphan: true, meta: {job: invoices}}
          register: created
        - name: validate it
          vault_login: {token: "{{ created.login.auth.client_token }}", token_validate: true}
        - name: read what it may not, which fails
          vault_kv2_get: {path: other, token: "{{ created.login.auth.client_token }}"}
          ignore_errors: true
        - name: look up
          debug:
            msg:
              - "{{ lookup('community.hashi_vault.hashi_vault', 'secret/data/mail/smtp:port') }}"
              - "{{ lookup('community.hashi_vault.vault_kv2_get', 'mail/smtp').secret }}"
              - "{{ lookup('community.hashi_vault.vault_read', 'legacy/licence').data }}"
              - "{{ lookup('community.hashi_vault.vault_list', 'legacy').data }}"
    - tags: [destroy]
      block:
        - name: delete the first version
          vault_kv2_delete: {path: mail/smtp, versions: [1]}
        - name: delete the latest version
          vault_kv2_delete: {path: mail/smtp}
        - name: read it, which fails
          vault_kv2_get: {path: mail/smtp}
          ignore_errors: true
