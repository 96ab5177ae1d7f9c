# Creates Gitea's tables, and the user who sends the test's requests.
set -e
gitea() { "$GITEA" --work-path "$PWD" --config "$PWD/app.ini" "$@"; }
gitea migrate
gitea admin user create --username ops --email ops@example.org --password password --must-change-password=false
