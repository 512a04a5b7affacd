---
# The cluster's report also covers the members whose machines were not inspected.
- name: Require running members of a supported release
  ansible.builtin.fail:
    msg: >-
      {{ kvstore_version }} cannot run beside a release before {{ kvstore_previous_version }}, as on {{ kvstore_older | join(', ') }},
      so the run has stopped. Upgrade to {{ kvstore_previous_version }} first, with the playbook in its archive.
      Or take a backup, stop all members with 'systemctl stop kvstore', and run this again, which starts them on {{ kvstore_version }}.
  vars:
    kvstore_reported: "{{ kvstore_report.members if kvstore_is_beyond_previous and kvstore_status.rc == 0 else [] }}"
    kvstore_older: >-
      {{ (kvstore_members | selectattr('is_unsupported') | selectattr('is_running') | list
      + kvstore_reported | selectattr('version') | selectattr('version', 'version', kvstore_previous_version, '<') | list)
      | map(attribute='name') | unique | sort }}
  when: kvstore_older | length > 0
  run_once: true
