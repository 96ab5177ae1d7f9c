# Shows in each pull request what it does to the clusters. It needs no access to them.
name: plan

on: pull_request

permissions:
  contents: read
  pull-requests: write

jobs:
  plan:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 2 # HEAD is the merge of the pull request, and its first parent is the target branch
          persist-credentials: false
      - uses: ./.github/actions/ramctrl
      - name: Check
        run: |
          ramctrl spec fmt --check --diff clusters/* modules/*
          ramctrl validate --recursive clusters
      - name: Plan
        if: ${{ !cancelled() }}
        run: |
          ramctrl plan --base HEAD^1 --recursive clusters -o markdown > plan.md
      - name: Comment
        if: ${{ !cancelled() }}
        env:
          GH_TOKEN: ${{ github.token }}
          NUMBER: ${{ github.event.number }}
          FORK: ${{ github.event.pull_request.head.repo.fork }} # its token cannot write comments
        run: |
          cat plan.md >> "$GITHUB_STEP_SUMMARY"
          if [ -s plan.md ] && [ "$FORK" != true ]; then
            gh pr comment "$NUMBER" --body-file plan.md --edit-last --create-if-none
          fi

  # PostgreSQL detects what a plan cannot, such as a misspelled library, extension or time zone.
  try:
    runs-on: ubuntu-latest
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/ramctrl
      - run: ./try-specs.sh clusters/*
