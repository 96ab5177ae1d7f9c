package migrations

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/cluster"
	"github.com/ramhq/ram/testscripts/workload"
)

// The blue cluster declares the privilege CONNECT, and checks for drift every second.
const blueBlocks = `
drift { interval = "1s" }
role "migrator" {
  login         = true
  replication   = true
  password_file = %[1]q
  member_of     = ["app", "pg_signal_backend", "pg_create_subscription"]
}
`

const shopBlocks = `
role "app" {
  login         = true
  password_file = %[1]q
}
database "shop" {
  owner = "app"
  grant {
    role       = "public"
    on         = "database"
    privileges = ["connect"]
  }
  %[2]s
}
`

func TestMigrationBetweenClustersUpgradesTheMajorVersion(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte(cluster.AppPassword), 0o600); err != nil {
		t.Fatal(err)
	}
	specOf := func(base cluster.Spec, major int, blocks string) cluster.Spec {
		s := base.OnMajor(t, major)
		s.Postgres = "hba = [\"hostssl all app,migrator 127.0.0.0/8 scram-sha-256\"]\n"
		s.Parameters = `wal_level = "logical"`
		s.Cluster += "pooler {}\n" + blocks
		return s
	}
	blueSpec := specOf(cluster.ThreeNodes.WithFailover(), 17, fmt.Sprintf(blueBlocks+shopBlocks, password, ""))
	blue := cluster.NewHealthy(t, blueSpec)
	blue.ExecIn("a", "shop", "SET ROLE app; "+workload.CreateLedger)

	// The origin is part of the first spec.
	origin := fmt.Sprintf("origin {\nhost = %q\nuser = \"migrator\"\npassword_file = %q\nca_file = %q\n}\n",
		blue.Host("a"), password, filepath.Join(blue.StateDir("a"), "ca.crt"))
	green := cluster.NewHealthy(t, specOf(cluster.OneNode, 18, fmt.Sprintf(shopBlocks, password, origin)))
	ledger := workload.StartLedger(t, workload.Address{Host: green.Host("a"), Port: 6432})
	ledger.AwaitWrites(t)

	checkGated := func(c *cluster.Cluster, want string) {
		t.Helper()
		c.CtlOK("drift") // this compares the catalogs at once, and fails if there is drift
		c.AwaitReports()
		c.CheckValue("SELECT (NOT has_database_privilege('app', 'shop', 'CONNECT'))::text", want)
	}
	green.CtlOK("migration", "cutover", "shop", "--auto-approve")
	blue.Until("the gate is shown", func() bool {
		return cluster.HasLine(blue.Ctl("status").Stdout, []string{"a migration has gated database shop"})
	})
	checkGated(blue, "true")
	ledger.AwaitWrites(t)

	green.CtlOK("migration", "cutover", "shop", "--auto-approve", "--to", "origin")
	checkGated(blue, "false")
	checkGated(green, "true")
	ledger.AwaitWrites(t)

	green.CtlOK("migration", "cutover", "shop", "--auto-approve")
	green.Apply(specOf(cluster.OneNode, 18, fmt.Sprintf(shopBlocks, password, "")).String())
	checkGated(blue, "true")
	checkGated(green, "false")
	ledger.AwaitWrites(t)
	ledger.Check(t, green.ConnectTo("a", "shop"))
	if failures, _ := ledger.TakeFailures(); len(failures) > 0 {
		t.Errorf("statements of a pooled client have failed: %v", failures)
	}
	blue.CheckHealthy()

	// The gate is a part of blue's data, so its next primary has it too.
	blue.KillTree("a")
	blue.AwaitNewPrimary("a")
	blue.Start("a")
	blue.AwaitConverged()
	checkGated(blue, "true")
}
