package cluster

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
)

// Setenv sets an environment variable for every ramd started from now on. Other processes are unaffected.
func (c *Cluster) Setenv(name, value string) { c.env = append(c.env, name+"="+value) }

// CtlJSON is like CtlOK, but adds "-o json" and decodes the output into out.
func (c *Cluster) CtlJSON(out any, args ...string) {
	c.t.Helper()
	text := c.CtlOK(append(args, "-o", "json")...)
	if err := json.Unmarshal([]byte(text), out); err != nil {
		c.t.Fatalf("ramctrl %s: %v\n%s", strings.Join(args, " "), err, text)
	}
}

// CtlFails runs ramctrl and checks that it exits with code 1 and an error message that contains all of parts.
func (c *Cluster) CtlFails(parts []string, args ...string) {
	c.t.Helper()
	if r := c.Ctl(args...); r.Code != 1 || !containsAll(r.Stderr, parts) {
		c.t.Errorf("ramctrl %s should fail with %q: %s", strings.Join(args, " "), parts, r)
	}
}

// ResetExpectedRows makes CheckHealthy expect only the rows from Write that the primary has now. Call it after a
// point-in-time restore.
func (c *Cluster) ResetExpectedRows() {
	c.t.Helper()
	c.rows = 0
	primary := c.Session(c.Primary())
	defer primary.Close()
	if primary.Query("SELECT coalesce(to_regclass('ledger')::text, '')")[0] == "" {
		return
	}
	got, err := column[int](primary, Timeout, "SELECT coalesce(max(row), 0) FROM ledger")
	c.must(err)
	c.rows = got[0]
}

// Contents returns a row count and an order-independent checksum for each public table on a node, keyed by table name.
func (c *Cluster) Contents(node string) map[string]string {
	c.t.Helper()
	contents := map[string]string{}
	session := c.Session(node)
	defer session.Close()
	for _, table := range session.Query("SELECT quote_ident(relname) FROM pg_class " +
		"WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace ORDER BY 1") {
		contents[table] = session.Query(fmt.Sprintf(
			"SELECT count(*) || ' rows, ' || coalesce(md5(string_agg(sum, '' ORDER BY sum COLLATE \"C\")), '') "+
				"FROM (SELECT md5(t::text) AS sum FROM %s AS t) AS rows", table))[0]
	}
	return contents
}

// SiblingDirs lists the directories that ram has left next to a node's data directory, such as a replaced data
// directory. It returns the suffixes of their names, sorted.
func (c *Cluster) SiblingDirs(node string) []string {
	c.t.Helper()
	paths, err := filepath.Glob(c.DataDir(node) + ".ram-*")
	c.must(err)
	names := []string{}
	for _, path := range paths {
		names = append(names, strings.TrimPrefix(path, c.DataDir(node)))
	}
	names = slices.DeleteFunc(names, func(name string) bool { return name == ".ram-reserve" }) // depends on free disk space
	slices.Sort(names)
	return names
}

// RunJob runs a subcommand of ramctrl backup that starts a job, and returns the job.
func (c *Cluster) RunJob(args ...string) state.Job {
	c.t.Helper()
	var out struct{ Operation state.Operation }
	c.CtlJSON(&out, append([]string{"backup"}, args...)...)
	return *out.Operation.Job
}

// BackUp takes a backup and returns its ID.
func (c *Cluster) BackUp(flags ...string) string {
	return c.RunJob(append([]string{"create"}, flags...)...).Result.Backup
}

// Restore runs ramctrl backup restore with flags, and then calls CheckRestored.
func (c *Cluster) Restore(flags ...string) {
	c.t.Helper()
	before := c.AwaitConverged()
	c.CtlOK(append([]string{"backup", "restore", "--auto-approve"}, flags...)...)
	c.CheckRestored(before)
}

// CheckRestored waits until the cluster has converged, and checks that all nodes are on a later timeline, and in a
// later term, than before.
func (c *Cluster) CheckRestored(before status.Status) {
	c.t.Helper()
	after := c.AwaitConverged()
	if after.Timeline <= before.Timeline || after.Term <= before.Term {
		c.t.Errorf("timeline %d, term %d before; timeline %d, term %d after", before.Timeline, before.Term, after.Timeline,
			after.Term)
	}
	for _, n := range after.Nodes {
		if n.Timeline != after.Timeline {
			c.t.Errorf("node %s is on timeline %d, the primary on %d", n.Name, n.Timeline, after.Timeline)
		}
	}
}

// Extract runs ramctrl backup extract, and returns the job.
func (c *Cluster) Extract(flags ...string) state.Job {
	return c.RunJob(append([]string{"extract", "--auto-approve"}, flags...)...)
}

// ArchiveWAL waits until the WAL that the primary has written so far is in the repository.
func (c *Cluster) ArchiveWAL() {
	node := c.Primary()
	segment := c.Query(node, "SELECT pg_walfile_name(pg_switch_wal())")[0]
	c.Await("WAL to "+segment+" is archived", func(s status.Status) error {
		if s.Backups == nil || s.Backups.Archive == nil {
			return fmt.Errorf("the status has no archive")
		}
		if strings.HasSuffix(s.Backups.Archive.Last, ".history") { // a history file does not show whether the segment is archived
			c.Query(node, "SELECT pg_create_restore_point('next')::text")
			c.Query(node, "SELECT pg_switch_wal()::text")
		}
		// A later segment may be archived before this one, so the backlog must be empty too.
		if a := s.Backups.Archive; len(a.Last) < len(segment) || a.Last < segment || a.Backlog > 0 {
			return fmt.Errorf("archive %+v", s.Backups.Archive)
		}
		return nil
	})
}
