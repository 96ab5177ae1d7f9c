# Waits for ram_timeout until the shell command ram_probe succeeds. ram_awaited completes the name of the task.

# Ansible prints nothing of a command that it retries. The wait therefore has rounds, whose lengths are percentages of the
# timeout, and the label of each has the last output of the command.
- name: Wait until {{ ram_awaited }}
  ansible.builtin.shell: |
    deadline=$(($(date +%s) + {{ ram_timeout | int * ram_round // 100 }}))
    until output=$({ {{ ram_probe }}; } 2>&1); do
      [ "$(date +%s)" -lt "$deadline" ] || { printf '%s\n' "$output"; exit 1; }
      sleep 1
    done
  loop: "{{ ram_rounds }}"
  loop_control:
    loop_var: ram_round
    label: "{{ 'waiting: ' ~ ram_wait.stdout if ram_wait.rc | default(0) != 0 else 'done' }}"
  vars:
    ram_rounds: [3, 12, 35, 50]
  when: ram_round == ram_rounds[0] or ram_wait.rc | default(0) != 0
  register: ram_wait
  changed_when: false
  failed_when: ram_wait.rc != 0 and ram_round == ram_rounds[-1]
