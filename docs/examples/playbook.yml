# Holds a lock for each host. Nothing renews the lock during a task, so put a keepalive before each step, and give the
# step a limit well below the TTL.
#
# api_url should lead to all nodes. With the cluster's own CA, add ca_path to the defaults. On an open cluster, remove
# auth and Authorization.
- hosts: all
  serial: 1 # or two runs can each hold a host for which the other waits
  gather_facts: false
  vars:
    lock: "{{ api_url }}/v1/namespaces/hosts/locks/{{ inventory_hostname | urlencode }}"
    auth: "Bearer {{ lookup('file', lookup('env', 'LOCKD_TOKEN_FILE')) }}"
  module_defaults:
    ansible.builtin.uri: {method: POST, body_format: json, headers: {Authorization: "{{ auth }}"}, timeout: 5}
  tasks:
    - name: Choose one key for all attempts
      ansible.builtin.set_fact: {key: "{{ lookup('password', '/dev/null') }}"}
      no_log: true
    - name: Acquire the lock
      ansible.builtin.uri:
        url: "{{ lock }}/acquire"
        headers: {Authorization: "{{ auth }}", Idempotency-Key: "{{ key }}"}
        body: {ttl: 10m, wait: 30s, owner: ansible}
        timeout: 35
      register: grant
      until: grant.status in [200, 301, 302, 307, 308, 400, 401, 403, 404]
      retries: 60
      delay: 1
      delegate_to: localhost
      no_log: true
      ignore_errors: true
    - name: Say why it failed
      ansible.builtin.fail: {msg: "{{ grant.json.detail | default(grant.msg) }}"}
      when: grant is failed
    - block:
        - name: Renew the lock
          ansible.builtin.uri: {url: "{{ lock }}/keepalive", body: "{{ grant.json }}"}
          register: renewal
          until: renewal is succeeded
          delegate_to: localhost
          no_log: true
        - name: Migrate
          ansible.builtin.command: timeout -s KILL 5m migrate --fence {{ grant.json.token }}
      always:
        - name: Release the lock
          ansible.builtin.uri: {url: "{{ lock }}/release", body: "{{ grant.json }}", status_code: [200, 404, 409]}
          register: release
          until: release is succeeded
          delegate_to: localhost
          no_log: true
