---
- name: List the cluster's tokens
  ansible.builtin.command:
    argv: "{{ kvstore_admin + ['token', 'list', '-w', 'json'] }}"
  register: kvstore_tokens
  when: kvstore_missing_clients | length > 0
  changed_when: false
  check_mode: false

- name: Require the folder of each existing token
  ansible.builtin.fail:
    msg: >-
      The cluster has the token {{ item }}, but {{ kvstore_paths.folder }}/clients/{{ item }} is missing, so this may
      be an older copy of the folder. Use the latest copy. If nothing uses the token, run
      'kvstore token revoke {{ item }}', and then this again.
  loop: "{{ kvstore_missing_clients }}"
  when:
    - "'playbook-creating-' ~ item not in kvstore_local"
    - item in (kvstore_tokens.stdout | from_json).tokens | default([]) | map(attribute='name')

# Even an unchanged token can expire, or be lost in a restore. A gateway is then still ready, with old routes.
- name: Try each service's token
  ansible.builtin.command:
    argv: "{{ kvstore_run + [kvstore_paths.folder ~ '/clients/' ~ item ~ '/client.yaml', 'member', 'list'] }}"
  loop: "{{ kvstore_selected | map(attribute='kind') | unique | difference(kvstore_missing_clients + ['member']) }}"
  register: kvstore_token_checks
  changed_when: false
  failed_when: false
  check_mode: false

- name: Require tokens that work
  ansible.builtin.fail:
    msg: >-
      The token in {{ kvstore_client }} does not work, so the run has stopped: {{ item.stderr }}
      Use the latest copy of the folder. If this is the latest, as after an expiry or a restore, write a new secret with
      'kvstore token rotate {{ item.item }} >{{ (kvstore_client ~ '/token') | quote }}', and run this again. If the cluster has no such
      token, replace 'rotate' with 'create {{ kvstore_client_access[item.item] | join(' ') }}'.
  vars:
    kvstore_client: "{{ kvstore_paths.folder }}/clients/{{ item.item }}"
  loop: "{{ kvstore_token_checks.results | rejectattr('rc', '==', 0) | list }}"
  loop_control:
    label: "{{ item.item }}"
