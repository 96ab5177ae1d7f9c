package backups

import (
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestATimeWithoutAnArchiveIsNoDamage(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	_, otherURL := cluster.EmptyRepository(t)
	none := cluster.OneNode
	none.Cluster += cluster.RepositoryAt(url)
	here, elsewhere := none, none
	here.Cluster += "archive {\nrepository = \"main\"\n}\n"
	elsewhere.Cluster += "archive {\nrepository = \"other\"\n}\nrepository \"other\" {\nurl = \"" + otherURL + "\"\n}\n"
	c := cluster.NewHealthy(t, none)
	older := c.BackUp()
	for _, before := range []struct {
		name string
		spec cluster.Spec
	}{{"added", none}, {"removed and added", none}, {"moved and moved back", elsewhere}} {
		c.Part(before.name, func(t *testing.T) {
			c.Apply(before.spec.String())
			for range 3 {
				c.Exec("a", "SELECT pg_switch_wal()::text FROM pg_logical_emit_message(false, '', '')")
				c.Exec("a", "CHECKPOINT")
			}
			if before.spec.Cluster == elsewhere.Cluster {
				c.ArchiveWAL()
			}
			c.Apply(here.String())
			newer := c.BackUp()
			c.ArchiveWAL()
			r := c.Ctl("backup", "verify", older, "--all")
			if r.Code != 0 || !cluster.HasLine(r.Stdout+r.Stderr, []string{"lacks WAL file", "did not archive"}) {
				t.Fatalf("ramctrl backup verify: %s", r)
			}
			awaitHealth(c)
			older = newer
		})
	}
}
