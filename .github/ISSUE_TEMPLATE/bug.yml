name: Bug report
description: Something does not work as the manual says.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: |
        Issues are public. Report a vulnerability privately, as SECURITY.md describes, and leave out keys, tokens and secrets.
  - type: textarea
    id: steps
    attributes:
      label: What did you do?
      description: The commands, and the smallest `perigee.toml` and program that show the problem.
    validations:
      required: true
  - type: textarea
    id: result
    attributes:
      label: What happened, and what did you expect?
      description: Include the complete error message.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version and system
      description: The output of `perigee version`, and your operating system.
    validations:
      required: true
  - type: textarea
    id: archive
    attributes:
      label: Debug archive
      description: >-
        If the problem is on a node, run `perigee debug` while it occurs, and drop the zip file here. The file has no secrets, logs or
        data. The output of `perigee status` and `perigee logs` can have them, so read it before you paste it.
