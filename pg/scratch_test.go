package pg

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/scratch"
)

// TestAgainstPostgreSQL compares this package with a real server: the newest installed one, or the one in
// RAM_TEST_BINDIR.
func TestAgainstPostgreSQL(t *testing.T) {
	srv := &testServer{scratch.Start(t)}
	t.Run("the settings table matches pg_settings", srv.checkTable)
	t.Run("values are parsed as by the server", srv.checkValues)
	t.Run("configuration files are parsed as by the server", srv.checkConf)
	t.Run("libpq accepts connection strings and URIs", srv.checkConninfo)
	t.Run("synchronous_standby_names is validated as by the server", srv.checkSyncNames)
	t.Run("slot names are not truncated", srv.checkSlotNames)
	t.Run("the control file matches the server", srv.checkControlData)
	t.Run("postmaster.pid matches the server", srv.checkPostmasterPID)
}

type testServer struct{ *scratch.Server }

func quoteLiteral(s string) string { return "'" + strings.ReplaceAll(s, "'", "''") + "'" }
