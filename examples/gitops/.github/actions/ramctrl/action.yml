name: Install ramctrl
description: Builds ramctrl and adds it to PATH.
runs:
  using: composite
  steps:
    - uses: actions/setup-go@v6
      with:
        go-version: stable
        cache: false
    - shell: bash
      run: |
        ./install-ramctrl.sh "$RUNNER_TEMP/bin"
        echo "$RUNNER_TEMP/bin" >> "$GITHUB_PATH"
