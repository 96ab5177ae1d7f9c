name: Bug report
description: ram behaves differently than its documentation states
labels: [bug]
body:
  - type: markdown
    attributes:
      value: Issues are public. Report a vulnerability privately, as SECURITY.md describes.
  - type: textarea
    id: problem
    attributes:
      label: Problem
      description: What did you do, what did you expect, and what happened? Include the time and its zone.
    validations:
      required: true
  - type: textarea
    id: report
    attributes:
      label: File from ramctrl tools bug-report
      description: >-
        Run `ramctrl tools bug-report` and attach the ZIP file. It omits secrets, but has addresses and the names of hosts,
        roles and databases, so review it first. If ramd has crashed or does not start, attach the output of
        `ramd --version` and `journalctl -u 'ramd@*'`.
  - type: input
    id: platform
    attributes:
      label: Operating system and installation method
      placeholder: Debian 13, deb package
