# Merge requests get the plan as a comment. After a merge, the pipeline waits until staging has applied the commit, and
# offers a manual job that promotes it to production. README.md lists the variables.

stages: [plan, staging, production]

variables:
  GIT_DEPTH: "0"

default:
  image: golang:latest
  before_script:
    - ./install-ramctrl.sh /usr/local/bin

plan:
  stage: plan
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
  script:
    - |
      ramctrl plan --base "$CI_MERGE_REQUEST_DIFF_BASE_SHA" --recursive clusters -o markdown > plan.md
    - |
      ramctrl spec fmt --check --diff clusters/* modules/*
      ramctrl validate --recursive clusters
  after_script:
    - |
      test -s plan.md && printf 'PRIVATE-TOKEN: %s\n' "$COMMENT_TOKEN" |
        curl --silent --show-error --fail --output /dev/null --header @- --data-urlencode body@plan.md \
          "$CI_API_V4_URL/projects/$CI_MERGE_REQUEST_PROJECT_ID/merge_requests/$CI_MERGE_REQUEST_IID/notes"

# PostgreSQL detects what a plan cannot, such as a misspelled library, extension or time zone.
try:
  stage: plan
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
  script:
    - ./try-specs.sh clusters/*

staging:
  stage: staging
  environment: staging
  rules:
    - if: $CI_COMMIT_BRANCH == "main"
  script:
    - |
      ramctrl source wait --commit "$CI_COMMIT_SHA" --timeout 15m
    - git fetch origin production:refs/remotes/origin/production
    - |
      ramctrl plan --base origin/production clusters/production

production:
  stage: production
  environment: production
  timeout: 25h 30m # a restart waits for the next maintenance window
  rules:
    - if: $CI_COMMIT_BRANCH == "main"
      when: manual
  script:
    # The push fails unless it is a fast-forward.
    - git push "https://ci:$PROMOTE_TOKEN@$CI_SERVER_FQDN/$CI_PROJECT_PATH.git" "$CI_COMMIT_SHA:refs/heads/production"
    - |
      ramctrl source wait --commit "$CI_COMMIT_SHA" --timeout 25h
