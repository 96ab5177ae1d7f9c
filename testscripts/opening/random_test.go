package opening

import (
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// The area versions also runs this test on PostgreSQL 13, 14 and 19. RAM_TEST_SEED selects other histories.
func TestOpenEqualsRestore(t *testing.T) {
	t.Parallel()
	checkRandomHistory(newOrigin(t, testenv.BinDir(t)))
}

func TestOpenOnOtherVersions(t *testing.T) {
	testenv.Nightly(t)
	for _, major := range []int{16, 17, 18} {
		t.Run(strconv.Itoa(major), func(t *testing.T) { checkRandomHistory(newOrigin(t, pgtest.BinDirOf(t, major))) })
	}
}

// history makes random changes to the databases of an origin.
type history struct {
	*origin
	random    *rand.Rand
	major     int
	databases []string
}

func (h *history) pick(from ...string) string { return from[h.random.IntN(len(from))] }

const createTable = "CREATE TABLE @ (id int PRIMARY KEY, v text DEFAULT repeat(md5(random()::text), 8))"

// changeTables applies half of the kinds of change, each to a random table.
func (h *history) changeTables() {
	const (
		extend    = "INSERT INTO @ SELECT generate_series(last + 1, last + 1500) FROM (SELECT coalesce(max(id), 0) AS last FROM @) m"
		lastThird = "DELETE FROM @ WHERE (ctid::text::point)[0] > pg_relation_size('@') / 8192 * 2 / 3; VACUUM @"
	)
	scripts := []string{
		"UPDATE @ SET v = md5(v) WHERE id % 97 = 1", "DELETE FROM @ WHERE id % 89 = 2; VACUUM FREEZE @", extend,
		lastThird, lastThird + "; " + extend, lastThird + "; CHECKPOINT; " + extend, "TRUNCATE @; " + extend,
		"VACUUM FULL @", "VACUUM FULL pg_class", "REINDEX TABLE @", "DROP TABLE @; " + createTable + "; " + extend,
		"ALTER TABLE @ SET TABLESPACE fast", "ALTER TABLE @ SET TABLESPACE pg_default", "ALTER TABLE @ ALTER id TYPE bigint",
	}
	for _, i := range h.random.Perm(len(scripts))[:len(scripts)/2] {
		script := strings.ReplaceAll(scripts[i], "@", h.pick("a", "b", "c"))
		h.sql(h.pick(h.databases...), strings.Split(script, "; ")...)
	}
}

// replaceDatabase copies a database, and drops the previous copy. The replay of FILE_COPY reads the template's files.
func (h *history) replaceDatabase(strategy string) {
	name := h.newName("db")
	create := "CREATE DATABASE " + name + " TEMPLATE " + h.pick(h.databases...)
	if h.major >= 15 {
		create += " STRATEGY " + strategy
	}
	h.sql("template1", create)
	for _, old := range h.databases[1:] {
		h.sql("template1", "DROP DATABASE "+old)
	}
	h.databases = []string{"postgres", name}
}

// randomKey matches the lines in which two dumps of the same data differ.
var randomKey = regexp.MustCompile(`(?m)^(\\(un)?restrict |CREATE TABLESPACE ).*`)

// dumpAll omits the rows that a recovery does not restore.
var dumpAll = []string{"--exclude-database=template1", "--no-unlogged-table-data"}

// checkAndDump fails unless the data is in a mount and intact, and then dumps it. PostgreSQL 13 has no pg_amcheck.
const checkAndDump = `test -L "$(psql -XAtc 'SHOW data_directory')/base"
pg_dumpall "$@"
psql -Xq -d template1 -c 'INSERT INTO unlogged DEFAULT VALUES'
if [ "$(psql -XAtc 'SHOW server_version_num')" -ge 140000 ]; then
	exec pg_amcheck --all --install-missing --heapallindexed >&2
fi
for database in $(psql -XAtc 'SELECT datname FROM pg_database WHERE datallowconn'); do
	psql -X -d "$database" -o /dev/null -c 'CREATE EXTENSION amcheck; SELECT bt_index_check(indexrelid, true) FROM pg_index'
done`

// checkRandomHistory compares opened backups with the original server at their targets, and with a full restore.
func checkRandomHistory(o *origin) {
	major, err := strconv.Atoi(o.sql("postgres", "SHOW server_version_num")[:2])
	o.must(err)
	seed, _ := strconv.ParseUint(os.Getenv("RAM_TEST_SEED"), 10, 64)
	h := &history{o, rand.New(rand.NewPCG(seed, uint64(major))), major, []string{"postgres"}}
	for table, tablespace := range map[string]string{"a": "pg_default", "b": "pg_default", "c": "fast"} {
		o.sql("postgres", strings.ReplaceAll(createTable, "@", table)+" TABLESPACE "+tablespace,
			fmt.Sprintf("INSERT INTO %s SELECT generate_series(1, 8000)", table))
	}
	h.replaceDatabase("FILE_COPY")
	first := o.backUp()
	o.sql("template1", "CREATE UNLOGGED TABLE unlogged (id serial PRIMARY KEY)")
	h.changeTables()
	h.replaceDatabase("FILE_COPY")
	h.changeTables()
	earlier, at := o.run("pg_dumpall", dumpAll...), o.sql("postgres", "SELECT now()")
	h.changeTables()
	o.backUp()
	h.changeTables()
	o.failOver()
	h.replaceDatabase("WAL_LOG")
	h.changeTables()
	latest := o.run("pg_dumpall", dumpAll...)
	o.sql("postgres", "BEGIN", "DROP TABLE a", "PREPARE TRANSACTION 'holds a lock'")
	o.archive()

	compare := func(o *origin, want, got string) {
		if diff := cmp.Diff(randomKey.ReplaceAllString(want, ""), randomKey.ReplaceAllString(got, "")); diff != "" {
			o.t.Errorf("the dumps differ (-want +got):\n%.3000s", diff)
		}
	}
	program := append(flags("--", "sh", "-ec", checkAndDump, "-"), dumpAll...)
	o.part("a time before the latest backup", func(o *origin) {
		compare(o, earlier, o.output(o.open(flags("--to-time", at), program)))
	})
	o.part("an incremental backup and a failover", func(o *origin) { compare(o, latest, o.output(o.open(program))) })
	o.part("a full restore is an ordinary data directory", func(o *origin) {
		o.primary = o.path("pg/kept")
		o.output(o.open(flags("--backup", first, "--keep", o.primary, "--", "true")))
		o.start(o.primary)
		compare(o, latest, o.run("pg_dumpall", dumpAll...))
		if got := o.sql("postgres", "SHOW archive_mode", "SHOW fsync"); got != "off\non" {
			o.t.Errorf("archive_mode and fsync are %q, want off and on", got)
		}
	})
}
