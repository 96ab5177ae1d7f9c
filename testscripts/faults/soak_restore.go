package faults

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// checkRestore checks that a random earlier moment can be restored, with exactly the rows of that moment. It uses
// ramctrl backup extract, and plain PostgreSQL in a quarter of the rounds and for a moment before a major upgrade. It
// also reads the moment with ramctrl backup open.
func (s *soak) checkRestore() error {
	pick := s.round.random.Uint64()
	if s.round.restoresEarliest {
		pick = 0
	}
	m, ok := s.pickMoment(pick)
	if !ok {
		return nil
	}
	if err := s.eventually("archive", func() error { return s.checkArchived(s.round.segment) }); err != nil {
		return err
	}
	restore := s.extract
	if s.round.random.IntN(4) == 0 || m.version != s.layout.version {
		restore = s.restoreManually
	}
	for _, read := range []func(moment) ([]int64, error){restore, s.open} {
		rows, err := read(m)
		if err == nil {
			err = m.check(rows)
		}
		if err != nil {
			return fmt.Errorf("the moment %s after the backups %v: %w", m.target(), s.remainingBackups(m.history), err)
		}
	}
	if !s.isListed(m) {
		return fmt.Errorf("the moment %s was restored, but is not in the listed periods %+v", m.target(), s.periods())
	}
	return nil
}

func (s *soak) extract(m moment) ([]int64, error) {
	const drop = "DROP TABLE IF EXISTS extracted"
	s.query(drop) // a restore may have brought it back
	err := s.run("backup", "extract", "--table", "ledger", "--as", "extracted", "--to-time", m.target(), "--auto-approve")
	if err != nil {
		return nil, err
	}
	defer s.query(drop)
	return s.numbers(s.Primary(), "extracted"), nil
}

// open reads the rows on the client host, which has only the repository and its key.
func (s *soak) open(m moment) ([]int64, error) {
	args := []string{
		"backup", "open", "--repository", s.repository, "--repository-key", s.backupKey(), "--to-time", m.target(),
		"--bin-dir", s.installations[m.version].BinDir, "--", "psql", "-XAtc", "SELECT number FROM ledger",
	}
	result := s.Ctl(args...)
	return parseRows(result.Stdout), commandError(args, result)
}

// parseRows returns the numbers in the output of psql.
func parseRows(output string) (rows []int64) {
	for field := range strings.FieldsSeq(output) {
		n, _ := strconv.ParseInt(field, 10, 64) // zero is not in the history
		rows = append(rows, n)
	}
	return rows
}

// asPostgres is the prefix of a command that runs as PostgreSQL's user. Unlike runuser, it does not need PAM.
const asPostgres = "setpriv --reuid postgres --regid postgres --clear-groups"

// manualSteps matches the commands of the guide from the checksums of the backup to the start of the server.
var manualSteps = regexp.MustCompile(
	"(?s)```sh\n((?:cd \\$repository|mkdir -p \\$work|cp -r \\$repository|cat > \\$work/data).*?)```")

// restoreManually follows examples/guides/reference/manual-restore.md on the client host, with the moment's latest
// backup.
func (s *soak) restoreManually(m moment) (rows []int64, err error) {
	guide, err := os.ReadFile("../../examples/guides/reference/manual-restore.md")
	s.must(err)
	backups, work := s.remainingBackups(m.history), s.clientFile("restore")
	defer os.RemoveAll(work)
	id := backups[len(backups)-1]
	script := fmt.Sprintf("key=%s work=%s id=%s timeline=$((0x%s))\n"+
		"repository=$(dirname $(find %s -path \"*/backups/$id\"))/..\n",
		s.backupKey(), work, id, m.timeline, s.repository)
	for _, commands := range manualSteps.FindAllStringSubmatch(string(guide), -1) {
		script += strings.Replace(commands[1], "2026-12-20 14:05:00+00", m.target(), 1)
	}
	// The node's socket directory and its rules for authentication do not apply to this host.
	script += `cd /; echo 'local all all trust' > $work/hba.conf
		control() { ` + asPostgres + ` pg_ctl -s -D $work/data "$@"; }
		trap 'control -m immediate stop; tail $work/server.log >&2' EXIT
		control -l $work/server.log -o "-k $work -c hba_file=$work/hba.conf" -t 170 start
		for i in $(seq 340); do pg_isready -q -h $work -p 5433 || [ $? != 1 ] && break; sleep 0.5; done
		psql -XAt -h $work -p 5433 -U postgres -c 'SELECT number FROM ledger WHERE NOT pg_is_in_recovery()' > $work/rows`
	cmd := exec.Command("sh", "-ec", script)
	cmd.Env = cluster.Environment("PATH=" + s.installations[m.version].BinDir + ":" + os.Getenv("PATH"))
	var output strings.Builder
	cmd.Stderr = &output
	s.must(s.Client.Start(cmd))
	if err := cmd.Wait(); err != nil {
		return nil, fmt.Errorf("manual restore of backup %s on timeline %s: %w\n%s", id, m.timeline, err, &output)
	}
	text, err := os.ReadFile(filepath.Join(work, "rows"))
	return parseRows(string(text)), err
}
