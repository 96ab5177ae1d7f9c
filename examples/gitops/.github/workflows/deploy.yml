# After a merge: waits until staging has applied the commit, and then promotes it to production.
# Each environment has the variable RAM_ADDR and the secret RAM_TOKEN. Give "production" required reviewers.
name: deploy

on:
  push:
    branches: [main]

permissions:
  contents: read

jobs:
  staging:
    runs-on: self-hosted # it must reach the cluster's API
    environment: staging
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/ramctrl
      - name: Wait for staging
        env:
          RAM_ADDR: ${{ vars.RAM_ADDR }}
          RAM_TOKEN: ${{ secrets.RAM_TOKEN }}
        run: |
          ramctrl source wait --commit "$GITHUB_SHA" --timeout 15m
      - name: Show what the promotion would do
        run: |
          ramctrl plan --base origin/production clusters/production -o markdown >> "$GITHUB_STEP_SUMMARY"

  production:
    needs: staging
    runs-on: self-hosted
    environment: production
    timeout-minutes: 1530 # a restart waits for the next maintenance window
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: ./.github/actions/ramctrl
      - name: Promote
        run: git push origin "$GITHUB_SHA:refs/heads/production" # fails unless it is a fast-forward
      - name: Wait for production
        env:
          RAM_ADDR: ${{ vars.RAM_ADDR }}
          RAM_TOKEN: ${{ secrets.RAM_TOKEN }}
        run: |
          ramctrl source wait --commit "$GITHUB_SHA" --timeout 25h
