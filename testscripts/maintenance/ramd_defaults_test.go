package maintenance

import (
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// defaultsQuery returns the settings whose defaults depend on the version of ram that has created a cluster.
const defaultsQuery = `SELECT string_agg(name || '=' || setting, ', ' ORDER BY name) FROM pg_settings
	WHERE name ~ '^(default_text_search_config|lc_.*|log_line_prefix)$'`

// checkDefaults checks that a cluster with the current ramd has the result of defaultsQuery that an older one had, and a
// notice if that differs from initdb's.
func checkDefaults(t *testing.T, c *cluster.Cluster, want string) {
	t.Helper()
	notices := c.AwaitConverged().Conditions.Select("old_defaults")
	if isOld := cluster.HasLine(want, []string{"pg_catalog.simple"}); isOld != (len(notices) == 1) {
		t.Errorf("with %s, the notices are %v", want, notices)
	}
	c.CheckValue(defaultsQuery, want)
	c.CheckValue("SHOW tcp_user_timeout", "0")
	c.CheckValue("SHOW wal_sender_timeout", "1min")
}

// restoreElsewhere creates a cluster with the current ramd from the block of the repository "main".
func restoreElsewhere(t *testing.T, repository string) *cluster.Cluster {
	s := cluster.OneNode
	s.Cluster += repository + "bootstrap {\nrestore {\nrepository = \"main\"\n}\n}\n"
	c := cluster.New(t, s.String())
	c.Start(s.Nodes...)
	c.Apply("")
	return c
}
