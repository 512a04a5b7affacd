---
# Switches the machine to the release. Running programs keep theirs until they restart.
- name: Switch to a release that the machine has
  ansible.builtin.command:
    argv: [/opt/kvstore/install.sh, "{{ kvstore_release }}"]
  register: kvstore_switch
  when: kvstore_machine.has_release
  changed_when: true

- name: Install a new release
  when: not kvstore_machine.has_release
  block:
    - name: Create a temporary folder
      ansible.builtin.tempfile:
        state: directory
      register: kvstore_scratch
      delegate_to: localhost
      vars:
        ansible_become: false

    - name: Pack the release
      ansible.builtin.command:
        argv: [sh, "{{ role_path }}/files/pack-release.sh", "{{ kvstore_paths.target }}", "{{ kvstore_scratch.path }}/archive.tar.gz"]
      changed_when: true
      delegate_to: localhost
      vars:
        ansible_become: false

    - name: Copy the release
      ansible.builtin.copy:
        src: "{{ kvstore_scratch.path }}/archive.tar.gz"
        dest: /opt/kvstore-incoming/
        mode: "0600"
        directory_mode: "0700"
      diff: false

    # The module unarchive would read the archive three times. On a full disk, tar prints an error for every file.
    - name: Unpack and install the release
      ansible.builtin.shell:
        cmd: |
          errors=$(tar -xf archive.tar.gz --strip-components=1 --no-same-owner 2>&1) || { sed 3q >&2 <<EOF; exit 1; }
          $errors
          EOF
          ./install.sh
        chdir: /opt/kvstore-incoming
      register: kvstore_installation
      changed_when: true
  rescue:
    # The installer's own figure is only the last of the three copies. With any_errors_fatal, machines without a failure get here too.
    - name: Require the release
      ansible.builtin.fail:
        msg: >-
          {% if ansible_failed_result is undefined %}
          The run has stopped, because another machine could not install the release.
          {% else %}
          Cannot install {{ kvstore_release }} on {{ inventory_hostname }}:
          {{ ansible_failed_result.stderr | default(ansible_failed_result.msg, true) | regex_replace(' The copy needs .*', '') }}
          If the disk is full: an installation or upgrade needs about
          {{ (kvstore_kilobytes | int * kvstore_copies * 1024 / 1e7) | round(0, 'ceil') | int * 10 }} MB
          of free space in /opt, for the archive, its unpacked files and the installed release. To delete old releases, see
          {{ kvstore_docs }}/operations/ansible.md#disk-space
          {% endif %}
      vars:
        kvstore_kilobytes: "{{ lookup('pipe', 'du -sk ' ~ kvstore_paths.target | quote).split()[0] }}"
        # The compressed archive is less than half the size of the other two.
        kvstore_copies: 2.4
  always:
    - name: Remove the machine's copy
      ansible.builtin.file:
        path: /opt/kvstore-incoming
        state: absent
      diff: false

    - name: Remove the temporary folder
      ansible.builtin.file:
        path: "{{ kvstore_scratch.path }}"
        state: absent
      when: kvstore_scratch.path is defined
      diff: false
      delegate_to: localhost
      vars:
        ansible_become: false

# This stays outside the block, whose condition is evaluated again for each of its tasks.
- name: Remember that the machine has the release
  ansible.builtin.set_fact:
    kvstore_machines: "{{ kvstore_machines | combine({inventory_hostname: {'has_release': true}}, recursive=true) }}"

- name: Show the installer's warnings
  ansible.builtin.debug:
    msg: "{{ kvstore_warnings }}"
  vars:
    kvstore_warnings: "{{ kvstore_switch.stderr_lines | default(kvstore_installation.stderr_lines) | default([]) }}"
  when: kvstore_warnings | length > 0
