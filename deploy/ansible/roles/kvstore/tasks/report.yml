---
- name: Check the cluster
  ansible.builtin.import_tasks: doctor.yml

- name: Show what to keep safe
  ansible.builtin.debug:
    msg: "{{ lookup('template', 'notes.j2').splitlines() | select | list }}"
  vars:
    kvstore_order: "{{ hostvars.localhost.kvstore_order }}"

- name: Show the next steps
  ansible.builtin.debug:
    msg: "{{ lookup('template', 'next_steps.j2').splitlines() | select | list }}"
