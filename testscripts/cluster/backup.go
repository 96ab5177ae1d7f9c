package cluster

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// This file contains helpers for backup tests.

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
	s, _ := c.Status()
	c.rows = 0
	primary := c.Session(s.Primary)
	defer primary.Close()
	if primary.Query("SELECT coalesce(to_regclass('ledger')::text, '')")[0] == "" {
		return
	}
	got, err := column[int](primary, "SELECT coalesce(max(row), 0) FROM ledger")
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
