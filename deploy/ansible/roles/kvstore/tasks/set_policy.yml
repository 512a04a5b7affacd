---
- name: Finish the new cluster
  run_once: true
  delegate_to: localhost
  vars:
    ansible_become: false
  block:
    - name: List the policies
      ansible.builtin.command:
        argv: "{{ kvstore_admin + ['policy', 'list', '-w', 'json'] }}"
      register: kvstore_policies
      changed_when: false

    # After an interruption, the operator may have set one, which this would replace or shadow.
    # The cluster sets the policy on gateway/ itself.
    - name: Keep the configuration's history, within a quota
      ansible.builtin.command:
        argv: "{{ kvstore_admin + ['policy', 'set'] + kvstore_policy }}"
      vars:
        kvstore_prefixes: "{{ (kvstore_policies.stdout | from_json).get('policies', []) | map(attribute='prefix', default='') | list }}"
      when: kvstore_prefixes | map('b64decode') | reject('==', 'gateway/') | list | length == 0
      changed_when: true

    - name: Record that the cluster is complete
      ansible.builtin.file:
        path: "{{ kvstore_paths.folder }}/playbook-creating"
        state: absent
