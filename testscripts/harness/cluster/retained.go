package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// SetAsideDirs returns the data directories of a node that were set aside.
func (c *Cluster) SetAsideDirs(node string) []string {
	found, _ := filepath.Glob(c.DataDir(node) + ".ram-aside-*")
	return found
}

// KeptData returns the PG_VERSION file of each retained data directory next to a node's own.
func (c *Cluster) KeptData(name string) []string {
	c.t.Helper()
	kept, err := filepath.Glob(c.DataDir(name) + ".ram-*/PG_VERSION")
	if err != nil {
		c.t.Fatal(err)
	}
	return kept
}

// CheckRemoved waits until a removed node, whose ramd is running, has stopped PostgreSQL and set its data aside.
func (c *Cluster) CheckRemoved(name string) {
	c.t.Helper()
	c.Until("the data directory of "+name+" is set aside", func() bool {
		_, err := os.Stat(c.DataDir(name))
		return errors.Is(err, os.ErrNotExist) && len(c.KeptData(name)) > 0
	})
	c.Until("no PostgreSQL runs on "+name, func() bool {
		return !slices.ContainsFunc(c.Processes(name), func(p Process) bool {
			return strings.Contains(p.Command, "postgres")
		})
	})
	c.AwaitLog(name, "waiting to be admitted")
}
