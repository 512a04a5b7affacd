---
- name: Run the gateway
  ansible.builtin.import_tasks: run_service.yml
  vars:
    kvstore_service: "{{ kvstore_own.gateway }}"
    kvstore_unit: kvstore-gateway
    kvstore_line: "{{ kvstore_wanted_options.gateway }}"
    kvstore_restarts: "{{ kvstore_service.needs_restart }}"

# This also waits for a gateway that an interrupted run has restarted.
- name: Wait for the gateway
  block:
    - name: Wait until it listens for probes
      ansible.builtin.command:
        argv: [sh, -s, kvstore-gateway, --listen-metrics, "{{ kvstore_listen_seconds }}"]
        stdin: "{{ lookup('file', 'wait-for-listener.sh') }}"
      register: kvstore_probes
      changed_when: false

    - name: Wait until the gateway is ready
      ansible.builtin.uri:
        url: http://{{ kvstore_probes.stdout_lines[0] | regex_replace('^(0.0.0.0)?:', '127.0.0.1:') }}/readyz
        use_proxy: false
      register: kvstore_readiness
      until: kvstore_readiness.status == 200
      retries: 40
      delay: 2
  rescue:
    - name: Stop at a gateway that is not ready
      ansible.builtin.fail:
        msg: >-
          The gateway on {{ inventory_hostname }} is not ready, so no other gateway was restarted after it.
          {% if kvstore_probes.rc | default(0) == kvstore_port_conflict %}
          {{ kvstore_probes.stderr }} Move that program, or the gateway's metrics: run 'systemctl edit kvstore-gateway' there, and add the
          lines '[Service]', 'ExecStart=' and
          'ExecStart=/opt/kvstore/bin/kvstore gateway --data-dir=%S/kvstore-gateway --listen-metrics=127.0.0.1:9180 $GATEWAY_OPTIONS'.
          Then run this again. See {{ kvstore_docs }}/operations/ansible.md#port-conflicts.
          {% else %}
          'journalctl -u kvstore-gateway' there shows why. Correct that, and run this again. {{ kvstore_way_back }}
          {% endif %}
