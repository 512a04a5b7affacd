---
# templates/services.j2 explains how the history is used. It is written before a machine gets a file.
# The digest of an encrypted file would make its plaintext look older.
- name: Add the folder's files to its history
  ansible.builtin.copy:
    dest: "{{ kvstore_paths.folder }}/playbook-history.json"
    content: |
      {% set history = dict(kvstore_history) %}
      {% for path, digest in kvstore_local.items() if path | basename in kvstore_credentials + ['client.yaml'] and path not in kvstore_contents.unusable %}
      {%   set _ = history.update({path: (history.get(path, []) + [digest]) | unique | list}) %}
      {% endfor %}
      {{ history | to_nice_json }}
    mode: "0600"
  diff: false
  delegate_to: localhost
  vars:
    ansible_become: false
  run_once: true
