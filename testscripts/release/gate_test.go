package release

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// prelude creates a repository with three parts, each of which notes its name when it runs.
const prelude = `
gate() { "$0" "$@" >&2; }
commit() { git add -A; git commit -qm change; }
change() { echo changed >>"$1"; commit; }
add_part() { echo "$*" >>.ci/release/parts; commit; }
pin() { git rev-parse HEAD >>.ci/released/tag; }
ran() { cat ~/ran; : >~/ran; }
# rejects TEXT ARGUMENT... expects the script to fail with the text.
rejects() { if "$0" "${@:2}" &>~/output || ! grep -q "$1" ~/output; then cat ~/output >&2; exit 1; fi; }
record=.ci/released/checks/v0.3.0.txt

mkdir bin
ln -s "$(type -P false)" bin/docker
ln -s "$(type -P true)" bin/go # the real one may write to the home directory after it has exited
PATH=~/bin:$PATH
git init -q -b main repository
cd repository
mkdir -p .ci/release .ci/released cmd/internal/base/buildinfo
cp "${0%/.ci/*}/.gitignore" .
echo 'Version = "v0.3.0"' >cmd/internal/base/buildinfo/buildinfo.go
printf '# releases\n78efa3731139a6d589ea7c0ec6811fe7d1a39dd6\n' >.ci/released/tag
add_part 'a always echo a >>~/ran
b - echo b >>~/ran; test ! -e bug
c - echo c >>~/ran'
`

var gateCases = []struct{ name, commands, want string }{
	{"a run resumes", "gate run b; gate run; gate run; ran; pin; gate verify; git worktree list | wc -l", "b a c 1"},
	{
		"Git ignores the record, and only a complete one is to be committed",
		`"$0" run a | grep -c 'git add' || true; git status --short; $("$0" run | grep -o 'git add .*'); git status --short`,
		"0 A .ci/released/checks/v0.3.0.txt",
	},
	{"parts are selected by patterns", "rejects 'no part d' run a d; gate run '[ac]'; ran", "a c"},
	{"uncommitted changes are not tested", "touch bug; gate run b; ran", "b"},
	{
		"a failure hides no other part, and is not retried",
		"change bug; rejects 'failed: b' run; rejects 'failed: b' run b; ran; pin; rejects 'failed: b' verify", "a b c",
	},
	{
		"the repeats after a fix are recorded",
		`add_part d - true; change bug; rejects 'failed: b' run; ran; rm bug; commit; rejects REPEAT run
		gate repeat d; rejects 'pending: a b d' verify HEAD; gate run; ran; gate verify HEAD
		grep -oE '^(commit|failed +b|repeat.*)' $record`,
		"a b c a b commit failed b repeat a b d commit",
	},
	{
		"an interrupted part has no result",
		`add_part 'd - kill -TERM $(cat ~/pid)'; (echo $BASHPID >~/pid; exec "$0" run d >&2) || echo $?
		rejects 'pending: a b c d' verify HEAD; git worktree list | wc -l`, "130 1",
	},
	{
		"two invocations share the parts",
		`mkfifo ~/pipe; add_part 'd - timeout 120 cat ~/pipe >>~/ran'; add_part 'e - echo met | timeout 120 tee ~/pipe'
		gate run & gate run; wait $!; ran | sort`, "a b c met",
	},
	{
		"a part can exclude the others",
		`add_part 'd alone flock -ns ~/repository/bin/release-check/machine.lock true || echo excluded >~/ran'
		gate run d; ran`, "excluded",
	},
	{
		"an idle part excludes none, and has the lowest priority",
		`add_part 'd idle flock -nx ~/repository/bin/release-check/machine.lock chrt -p $$ | grep -o SCHED_IDLE >~/ran'
		gate run d; ran`, "SCHED_IDLE",
	},
	{"an idle part can fail", `add_part 'd idle false'; rejects 'failed: d' run d`, ""},
	{
		"the frozen commit stays while a part runs",
		`add_part "d - cd ~/repository; '$0' repeat a"; rejects 'another invocation' run d`, "",
	},
	{
		"the environment selects no other tests or programs",
		`add_part 'd - env | grep -E "^(RAM_|MAKEFLAGS)" >~/ran'; MAKEFLAGS=RUN=x RAM_TEST_PROGRAMS=/old gate run d; ran`,
		"RAM_TEST_NIGHTLY=all",
	},
	{
		"a seed is recorded, and stays in a repeat",
		`add_part 'd - echo SEED=$((seed + 1)) >~/ran'; gate run d; gate repeat d; gate run d; grep -c "$(ran)" $record`, "2",
	},
	{
		"an optional part is named as not run",
		"add_part d docker,optional false; gate run; gate run; gate verify HEAD; grep not-run $record",
		"not-run d needs Docker",
	},
	{"an optional part must not fail", "add_part d optional false; rejects 'failed: d' run d", ""},
	{
		"any other part must run",
		`add_part d docker true; rejects 'not run: d' run; rejects 'not run: d' verify HEAD
		ln -sf "$(type -P true)" ~/bin/docker; gate run; gate verify HEAD`, "",
	},
	{"only a later release needs a record", "gate verify; pin; rejects 'no record' verify", ""},
	{
		"the parts of 0.3.0 are found under their former name",
		"(cd .ci; mv release/parts release-parts); commit; gate run; pin; add_part d - false; gate verify; ran", "a b c",
	},
	{"a record is for its code", "gate run; change main.go; pin; rejects 'other code' verify", ""},
	{
		"reports, a rebase and later work keep a record valid",
		`gate run a; change CHANGELOG.md; git reset -q "$(git commit-tree -m squashed 'HEAD^{tree}')"
		git reflog expire --expire=now --all; git prune; gate run; pin; add_part d - false; gate verify; ran`, "a b c",
	},
	{
		"CI rejects a release that it cannot find",
		`echo v9 >>.ci/released/tag; rejects 'no commit' verify
		rm -rf .git; gate verify; CI=true rejects 'no commit' verify`, "",
	},
}

func TestGate(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	script, err := filepath.Abs("../../.ci/release/check.sh")
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range gateCases {
		t.Run(test.name, func(t *testing.T) {
			var stderr strings.Builder
			cmd := exec.Command("bash", "-euc", prelude+test.commands, script)
			cmd.Dir, cmd.Stderr = t.TempDir(), &stderr
			cmd.Env = []string{
				"PATH=" + os.Getenv("PATH"), "HOME=" + cmd.Dir, "TMPDIR=" + cmd.Dir,
				"GIT_CONFIG_NOSYSTEM=1", "GIT_CEILING_DIRECTORIES=" + cmd.Dir,
				"EMAIL=ci@example.org", "GIT_AUTHOR_NAME=CI", "GIT_COMMITTER_NAME=CI",
			}
			out, err := cmd.Output()
			if got := strings.Join(strings.Fields(string(out)), " "); err != nil || got != test.want {
				t.Errorf("got %q, %v; want %q\n%s", got, err, test.want, &stderr)
			}
		})
	}
}

func TestAReleaseNeedsTwoHoursOfSoak(t *testing.T) {
	table, err := os.ReadFile("../../.ci/release/parts")
	if err != nil {
		t.Fatal(err)
	}
	minutes := 0.0
	for _, match := range regexp.MustCompile(`(?m)^soak.* HOURS=(\S+)`).FindAllStringSubmatch(string(table), -1) {
		hours, err := strconv.ParseFloat(match[1], 64)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(match[0], "optional") {
			minutes += 60 * hours
		}
	}
	if minutes < 120 {
		t.Errorf("the required parts have %.0f minutes of soak, want at least 120", minutes)
	}
}
