package backups

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// PostgreSQL's own tests create every kind of object, index and WAL record, and none of them was written with ram in
// mind. Their database is compared as in src/test/recovery/t/027_stream_regress.pl of PostgreSQL.
func TestRegressionSuiteOfPostgreSQL(t *testing.T) {
	testenv.Nightly(t)
	installed := testenv.Provide(t, "regress")
	if installed == "" {
		t.Skip("missing: the regression tests need PostgreSQL 15 from Debian's packages")
	}
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	s := cluster.ThreeNodes.WithBackups(cluster.RepositoryAt(url))
	s.Version, s.BinDir, s.FullSize = 15, filepath.Join(installed, "bin"), true
	s.Parameters += "max_prepared_transactions = 10\n"
	c := cluster.NewHealthy(t, s)
	suite := regressionSuite{c, s.BinDir, filepath.Join(installed, "tests")}

	// A recovery cannot replay CREATE TABLESPACE beside a running server, so the backup follows that test.
	setup, rest := suite.splitSchedule("tablespace")
	suite.run(setup)
	first := c.BackUp()
	suite.run(rest, "--use-existing")
	c.ExecIn(c.Primary(), "regression",
		// The WAL has a value ahead of that of a sequence, unless it was just set.
		"SELECT setval(seqrelid, nextval(seqrelid)) FROM pg_sequence")
	c.CtlOK("backup", "point", "tested")
	want := suite.dump(c.Primary())
	if tables := strings.Count(want, "\nCREATE TABLE "); tables < 300 {
		t.Fatalf("the dump has only %d tables", tables)
	}
	checkDump := func(t *testing.T, of, got string) {
		t.Helper()
		if diff := cmp.Diff(dumpLines(want), dumpLines(got)); diff != "" {
			t.Errorf("the dump of %s differs (-primary +got):\n%.5000s", of, diff)
		}
	}
	checkNodes := func(t *testing.T) {
		c.CheckHealthy() // every standby has replayed a later commit
		for _, node := range s.Nodes {
			checkDump(t, "node "+node, suite.dump(node))
		}
	}
	openAndDump := func(backup string, target ...string) string {
		return c.CtlOK(slices.Concat([]string{"backup", "open", "--repository", url, "--bin-dir", s.BinDir, "--backup", backup},
			target, []string{"--", "pg_dump"}, dumpFlags)...)
	}

	c.Part("the standbys", checkNodes)
	c.Part("an opened backup that replays the tests", func(t *testing.T) {
		checkDump(t, "the first backup", openAndDump(first, "--to-point", "tested"))
	})
	c.Part("an incremental backup after the tests", func(t *testing.T) {
		checkDump(t, "the second backup", openAndDump(c.BackUp(), "--to-backup-end"))
		c.CtlOK("backup", "verify")
	})
	c.Part("a restore that replays the tests", func(t *testing.T) {
		c.Exec(c.Primary(), "DROP DATABASE regression WITH (FORCE)")
		c.Restore("--backup", first, "--to-point", "tested")
		c.ResetExpectedRows()
		checkNodes(t)
	})
}

// regressionSuite runs PostgreSQL's regression tests against a cluster.
type regressionSuite struct {
	*cluster.Cluster
	binDir, testDir string
}

// splitSchedule returns the schedule up to and including the line of a test that runs alone, and the rest.
func (s regressionSuite) splitSchedule(test string) (through, rest string) {
	schedule, err := os.ReadFile(filepath.Join(s.testDir, "parallel_schedule"))
	line := "\ntest: " + test + "\n"
	before, rest, found := strings.Cut(string(schedule), line)
	if !found {
		s.T().Fatalf("the schedule has no line %q: %v", line, err)
	}
	return before + line, rest
}

// client runs a program as the superuser of a node.
func (s regressionSuite) client(node, program string, args ...string) cluster.Result {
	role, err := s.Credentials()
	if err != nil {
		s.T().Fatal(err)
	}
	cmd := exec.Command(program, append([]string{"--host", s.Host(node), "--port", "5432"}, args...)...)
	cmd.Env = cluster.Environment("PGUSER="+role.User, "PGPASSWORD="+role.Password)
	return s.Run(node, cmd)
}

// run runs the tests of a schedule on the primary. All must pass.
func (s regressionSuite) run(schedule string, flags ...string) {
	t := s.T()
	out := testenv.TempDir(t)
	// The server writes to results too.
	results := filepath.Join(out, "results")
	if err := os.Mkdir(results, 0); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(results, 0o777); err != nil {
		t.Fatal(err)
	}
	cluster.WriteFile(t, filepath.Join(out, "schedule"), schedule)
	r := s.client(s.Primary(), filepath.Join(s.testDir, "pg_regress"), append(flags,
		"--bindir", s.binDir, "--inputdir", s.testDir, "--dlpath", s.testDir, "--outputdir", out,
		"--schedule", filepath.Join(out, "schedule"), "--max-connections", "4")...)
	summary := regexp.MustCompile(`All \d+ tests passed`).FindString(r.Stdout)
	if r.Code != 0 || summary == "" {
		differences, _ := os.ReadFile(filepath.Join(out, "regression.diffs"))
		t.Fatalf("pg_regress: %s\n%.20000s", r, differences)
	}
	t.Log(summary)
}

var dumpFlags = []string{"--create", "--no-unlogged-table-data", "--dbname", "regression"}

// dump returns the database of the tests on a node, as SQL.
func (s regressionSuite) dump(node string) string {
	r := s.client(node, filepath.Join(s.binDir, "pg_dump"), dumpFlags...)
	if r.Code != 0 {
		s.T().Fatalf("pg_dump on node %s: %s", node, r.Stderr)
	}
	return r.Stdout
}

// dumpLines returns the lines of a dump, except those with its random key.
func dumpLines(dump string) []string {
	return slices.DeleteFunc(strings.Split(dump, "\n"), func(line string) bool {
		return strings.HasPrefix(line, `\restrict `) || strings.HasPrefix(line, `\unrestrict `)
	})
}
