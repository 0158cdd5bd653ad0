# Holds a lock for each host while Ansible changes that host. Put your own tasks in place of "Migrate".
#
# Nothing renews the lock during a task. So renew it before each step, and give the step a time limit well below the
# lock's TTL of ten minutes. The handlers together count as one step.
#
# Set api_url to an address that leads to all nodes, such as that of a load balancer, and LOCKD_TOKEN_FILE to a file
# with an access token. If the cluster uses its own CA, add ca_path to module_defaults. If it has no access control,
# remove auth and Authorization.
- hosts: all
  serial: 1 # otherwise two runs could each hold a host for which the other waits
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
    - name: Count the run as failed until its last step is done
      ansible.builtin.set_fact: {exit_status: 1}
    - name: Acquire the lock
      ansible.builtin.uri:
        url: "{{ lock }}/acquire"
        headers: {Authorization: "{{ auth }}", Idempotency-Key: "{{ key }}"}
        body: {ttl: 10m, wait: 30s, owner: ansible}
        timeout: 35
      check_mode: false # a dry run with --check takes the lock too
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
        - &renew
          name: Renew the lock
          ansible.builtin.uri: {url: "{{ lock }}/keepalive", body: "{{ grant.json }}"}
          check_mode: false
          register: renewal
          until: renewal is succeeded
          delegate_to: localhost
          no_log: true
        - name: Migrate
          ansible.builtin.command: timeout -s KILL 5m migrate --fence {{ grant.json.token }}
        - *renew
        - name: Run the handlers now, because Ansible would run them after the release
          ansible.builtin.meta: flush_handlers
        - name: Count the run as successful
          ansible.builtin.set_fact: {exit_status: 0}
      always:
        - name: Release the lock
          ansible.builtin.uri:
            # The lock's history records the exit status. A dry run has done no work, so it reports none.
            url: "{{ lock }}/release{{ '' if ansible_check_mode else '?exit_status=' ~ exit_status }}"
            body: "{{ grant.json }}"
            status_code: [200, 404, 409]
          check_mode: false
          register: release
          until: release is succeeded
          delegate_to: localhost
          no_log: true
