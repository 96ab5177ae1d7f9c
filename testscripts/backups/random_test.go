package backups

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/backup"
	backuprestore "github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/pg/backup/take"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// TestRandomBackups interleaves changes of the data with backups and with everything that can happen to a cluster
// between them. It then restores every remaining backup, and compares it with the database at the time of the backup.
//
// RAM_TEST_SEED selects other histories.
func TestRandomBackups(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	for _, major := range []int{15, 18} {
		t.Run(strconv.Itoa(major), func(t *testing.T) {
			t.Parallel()
			newBackupHistory(t, major).run()
		})
	}
}

// TestRandomBackupsOfLargeTable adds a table of two files, and truncates and extends it across their boundary. It needs
// 8 GB in TMPDIR.
func TestRandomBackupsOfLargeTable(t *testing.T) {
	if os.Getenv("RAM_TEST_LARGE") == "" {
		t.Skip("optional: set RAM_TEST_LARGE=1")
	}
	for _, major := range []int{15, 18} {
		t.Run(strconv.Itoa(major), func(t *testing.T) {
			h := newBackupHistory(t, major)
			h.large = true
			h.exec("CREATE TABLE data.large (id int PRIMARY KEY, v text DEFAULT repeat('x', 600)) WITH (fillfactor = 10)",
				fmt.Sprintf("INSERT INTO data.large SELECT generate_series(1, %d)", blocksPerFile+2000), "VACUUM data.large")
			h.run()
		})
	}
}

// blocksPerFile is the number of blocks in a full 1 GB file of a relation. A block of data.large holds one row.
const blocksPerFile = 1 << 30 / 8192

// digestFunction creates a SQL function that summarizes the contents of every table in the schema data. It reads each
// table with a sequential scan and with an index-only scan, which relies on the visibility map. The digest includes the
// sum of the balances in accounts, which stays zero although the balances change during backups.
const digestFunction = `CREATE FUNCTION digest() RETURNS text LANGUAGE plpgsql SET enable_bitmapscan = off AS $$
DECLARE
	name text; heap text; index text; result text := (SELECT 'balance ' || sum(balance) FROM accounts);
BEGIN
	FOR name IN SELECT relname FROM pg_class WHERE relnamespace = 'data'::regnamespace AND relkind = 'r' ORDER BY 1 LOOP
		SET LOCAL enable_seqscan = on;
		EXECUTE format('SELECT concat(count(*), '' '', sum(hashtext(t::text))) FROM data.%I t', name) INTO heap;
		SET LOCAL enable_seqscan = off;
		EXECUTE format('SELECT concat(count(id), '' '', sum(id)) FROM data.%I WHERE id > 0', name) INTO index;
		result := format('%s; %s: %s, indexed %s', result, name, heap, index);
	END LOOP;
	RETURN result;
END $$`

// backupHistory is a cluster of two data nodes and a witness, with the digests of its backups.
type backupHistory struct {
	t       *testing.T
	c       *cluster.Cluster
	random  *rand.Rand
	major   int
	binDir  string
	url     string
	large   bool
	serial  int               // makes names and keys unique
	digests map[string]string // by backup ID
	methods map[string]int    // number of backups by method
}

// useSummaries is the parameter that makes backups use WAL summaries even on a release with pg.DefectWALSummaries.
const useSummaries = "summarize_wal = \"on\"\n"

func newBackupHistory(t *testing.T, major int) *backupHistory {
	seed := uint64(major)
	if text := os.Getenv("RAM_TEST_SEED"); text != "" {
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			t.Fatalf("RAM_TEST_SEED: %v", err)
		}
	}
	t.Logf("RAM_TEST_SEED=%d", seed)
	h := &backupHistory{
		t: t, random: rand.New(rand.NewPCG(seed, 0)), major: major, binDir: pgtest.BinDirOf(t, major),
		digests: map[string]string{}, methods: map[string]int{},
	}
	_, h.url = cluster.EmptyRepository(t)
	s := cluster.OneNode
	s.Version, s.BinDir, s.Parameters = major, h.binDir, "autovacuum = \"off\"\n"
	if major >= 17 {
		s.Parameters += useSummaries
	}
	h.c = cluster.NewHealthy(t, s.WithBackups(cluster.RepositoryAt(h.url)))
	workload.CreateAccounts(h.c, "a", 1)
	newTablespace(t, h.c, "a") // before a standby exists, because the standby would create the tablespace at the same path
	h.exec("CREATE SCHEMA data", digestFunction)
	for range 3 {
		h.createTable()
	}
	s = s.With("b", "w")
	s.Witnesses, s.Cluster = []string{"w"}, ""
	h.c.Apply(s.WithBackups(cluster.RepositoryAt(h.url)).String(), "--detach")
	h.c.Start("b", "w")
	h.c.CheckHealthy()
	return h
}

func (h *backupHistory) run() {
	nothing := func() {}
	events := []func(){
		h.failOver, h.failOver, h.switchOver, h.reclone, h.restore, h.prune, h.prune, nothing, nothing, nothing,
	}
	h.random.Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
	h.backUp()
	for _, event := range slices.Concat([]func(){nothing}, events) {
		h.change()
		event()
		h.change()
		h.backUp()
	}
	want := "pages"
	if h.major >= 17 {
		want = "summaries"
	}
	if h.methods[want] == 0 || h.methods["full"] != 1 {
		h.t.Errorf("the methods of the backups are %v", h.methods)
	}
	if output := h.c.CtlOK("backup", "verify"); !strings.Contains(output, "compared a sample") {
		h.t.Errorf("the verification did not compare the backup with a server: %s", output)
	}
	h.checkAll()
}

func (h *backupHistory) exec(statements ...string) {
	session := h.c.Session(h.c.Primary())
	defer session.Close()
	for _, statement := range statements {
		session.Query(statement)
	}
}

func pick[T any](random *rand.Rand, from ...T) T { return from[random.IntN(len(from))] }

func (h *backupHistory) createTable() {
	h.serial++
	table := fmt.Sprintf("data.t%d", h.serial)
	h.exec(fmt.Sprintf("CREATE TABLE %s (id int PRIMARY KEY, v text DEFAULT repeat('x', 200)) TABLESPACE %s",
		table, pick(h.random, "pg_default", "fast")),
		fmt.Sprintf("INSERT INTO %s SELECT generate_series(1, %d)", table, 3000+h.random.IntN(5000)), "VACUUM "+table)
}

// change makes a few random changes.
func (h *backupHistory) change() {
	for range 2 + h.random.IntN(3) {
		tables := h.c.Query(h.c.Primary(), `SELECT 'data.' || relname FROM pg_class
			WHERE relnamespace = 'data'::regnamespace AND relkind = 'r' AND relname <> 'large' ORDER BY 1`)
		if len(tables) < 3 {
			h.createTable()
			continue
		}
		h.serial++
		some := fmt.Sprintf("id %% 401 = %d", h.random.IntN(401))
		// COPY extends a table by many pages at a time, and leaves the last ones empty.
		extend := fmt.Sprintf("COPY @ (id) FROM PROGRAM 'seq %d %d'", h.serial*1e6, h.serial*1e6+500+h.random.IntN(1500))
		const lastThird = "DELETE FROM @ WHERE (ctid::text::point)[0] > pg_relation_size('@') / 8192 * 2 / 3"
		script := pick(h.random,
			"UPDATE @ SET v = repeat(md5(id || v), 6) WHERE "+some,
			"DELETE FROM @ WHERE "+some,
			"DELETE FROM @ WHERE "+some+"; VACUUM @",
			extend,
			lastThird+"; VACUUM @",
			lastThird+"; VACUUM @; "+extend,
			lastThird+"; VACUUM @; "+extend,
			"VACUUM FREEZE @",
			pick(h.random, "TRUNCATE @; "+extend, "VACUUM FULL @", "VACUUM FULL pg_class", "DROP TABLE @"),
			pick(h.random, "ALTER TABLE @ SET TABLESPACE fast", "ALTER TABLE @ SET TABLESPACE pg_default", "REINDEX TABLE @",
				fmt.Sprintf("ALTER TABLE @ ADD c%d int DEFAULT %[1]d", h.serial)),
		)
		h.exec(strings.Split(strings.ReplaceAll(script, "@", pick(h.random, tables...)), "; ")...)
	}
	if h.large {
		h.serial++
		h.exec(fmt.Sprintf("DELETE FROM data.large WHERE id %% 997 = %d", h.random.IntN(997)),
			fmt.Sprintf("DELETE FROM data.large WHERE ctid > '(%d,0)'", blocksPerFile-2500+h.random.IntN(4000)),
			"VACUUM data.large",
			fmt.Sprintf("COPY data.large (id) FROM PROGRAM 'seq %d %d'", h.serial*1e6, h.serial*1e6+3000))
	}
}

// standby returns the data node that is not the primary.
func (h *backupHistory) standby() string { return cluster.Except([]string{"a", "b"}, h.c.Primary())[0] }

// BackUp takes a backup from either node while transactions run, and records its digest.
func (h *backupHistory) backUp() {
	c, primary := h.c, h.c.Primary()
	digest := c.Query(primary, "SELECT digest()")[0]
	from := pick(h.random, primary, h.standby())
	if from != primary { // a standby's backup is only certain to include what precedes its restartpoint
		h.exec("CHECKPOINT")
		end := c.Query(primary, "SELECT pg_current_wal_flush_lsn()::text")[0]
		c.Until("node "+from+" has replayed "+end, func() bool {
			return c.Query(from, "SELECT (pg_last_wal_replay_lsn() >= '"+end+"')::text")[0] == "true"
		})
	}
	conn, stop, stopped := c.Connect(primary), make(chan struct{}), make(chan error, 1)
	go func() {
		const transfer = "UPDATE accounts SET balance = balance + CASE id WHEN $1 THEN 1 ELSE -1 END WHERE id IN ($1, $1 + 450)"
		for i := 0; ; i++ {
			select {
			case <-stop:
				stopped <- conn.Close(h.t.Context())
				return
			default:
			}
			if _, err := conn.Exec(h.t.Context(), transfer+" AND (SELECT pg_sleep(0.01)) IS NOT NULL", i%450+1); err != nil {
				stopped <- err
				return
			}
		}
	}()
	done := c.RunJob("create", "--from", from, "--name", "random") // a name that no retention applies to
	close(stop)
	if err := <-stopped; err != nil {
		h.t.Fatal(err)
	}
	r := done.Result
	h.t.Logf("backup from %s (primary %s): %s %s", from, primary, r.Text, r.Warning)
	if strings.Contains(r.Text, take.ErrStale.Error()) {
		h.t.Errorf("the backup was correct only because the sample check detected stale blocks: %s", r.Text)
	}
	h.digests[r.Backup] = digest
	h.methods[r.Method]++
}

// failOver kills the primary, which is rewound when it returns.
func (h *backupHistory) failOver() {
	c := h.c
	lost, next := c.Primary(), h.standby()
	h.t.Logf("failover from %s to %s", lost, next)
	c.KillTree(lost)
	c.Await("the leader has noticed the failure", func(s status.Status) error {
		if s.Raft.Leader == "" || s.Raft.Leader == lost ||
			cluster.NodeStatus(s, lost).State != status.NodeUnreachable ||
			cluster.NodeStatus(s, next).State == status.NodeUnreachable {
			return fmt.Errorf("the leader is %q", s.Raft.Leader)
		}
		return nil
	})
	c.CtlOK("failover", "--to", next, "--auto-approve", "--detach")
	c.AwaitPrimary(next)
	c.Start(lost)
	c.CheckHealthy()
}

func (h *backupHistory) switchOver() {
	h.t.Log("switchover")
	h.c.CtlOK("switchover", "--to", h.standby(), "--auto-approve")
	h.c.CheckHealthy()
}

func (h *backupHistory) reclone() {
	h.t.Log("reinit")
	h.c.CtlOK("reinit", h.standby(), "--auto-approve")
	h.c.CheckHealthy()
}

// restore takes a backup, and then restores the cluster to a point before that backup. This leaves the backup on an
// abandoned timeline.
func (h *backupHistory) restore() {
	h.t.Log("restore")
	c := h.c
	want := c.Query(c.Primary(), "SELECT digest()")[0]
	c.CtlOK("backup", "point", "before")
	h.change()
	h.backUp()
	c.CtlOK("backup", "restore", "--to-point", "before", "--auto-approve")
	c.AwaitConverged()
	c.ResetExpectedRows()
	c.CheckHealthy()
	if got := c.Query(c.Primary(), "SELECT digest()")[0]; got != want {
		h.t.Errorf("the restored cluster has\n%s, want\n%s", got, want)
	}
}

// prune deletes a random backup, possibly the one that would be the parent of the next backup.
func (h *backupHistory) prune() {
	list := backups(h.c)
	if len(slices.DeleteFunc(slices.Clone(list), func(b stored) bool { return !b.Useful() })) < 2 {
		return // the only backup in the cluster's history cannot be deleted
	}
	id := pick(h.random, list...).ID
	h.t.Logf("deleting %s", id)
	h.c.CtlOK("backup", "delete", id, "--auto-approve")
	delete(h.digests, id)
}

func (h *backupHistory) checkAll() {
	repository, err := backup.Open(h.t.Context(), backup.Config{URL: h.url})
	if err != nil {
		h.t.Fatal(err)
	}
	defer repository.Close()
	for _, id := range slices.Sorted(maps.Keys(h.digests)) {
		entry, err := repository.Backup(h.t.Context(), id)
		if err != nil {
			h.t.Fatal(err)
		}
		if got := h.restoredDigest(repository, entry); got != h.digests[id] {
			h.t.Errorf("backup %s (%s) has\n%s, want\n%s", id, entry.Method, got, h.digests[id])
		}
	}
}

// restoredDigest restores a backup, and recovers it in single-user mode from the WAL that it contains.
func (h *backupHistory) restoredDigest(repository *backup.Repository, entry backup.Entry) string {
	must := func(err error) {
		h.t.Helper()
		if err != nil {
			h.t.Fatalf("backup %s: %v", entry.ID, err)
		}
	}
	user, err := sysuser.LookUp("")
	must(err)
	scratch := filepath.Join(h.c.Dir("w"), "restored")
	must(user.MakeDir(scratch))
	defer os.RemoveAll(scratch)
	dir := filepath.Join(scratch, "data")
	must(backuprestore.Fetch(h.t.Context(), backuprestore.Options{
		Repository: repository, Entry: entry, Dir: dir, User: user,
		Tablespace: func(backup.Tablespace) string { return filepath.Join(scratch, "tablespace") },
	}))
	must(os.RemoveAll(filepath.Join(dir, "standby.signal")))
	cmd := exec.Command(filepath.Join(h.binDir, "postgres"), "--single", "-F", "-D", dir, "postgres")
	cmd.Dir, cmd.Stdin = "/", strings.NewReader("SELECT digest()\n")
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: user.Credential()}
	out, err := cmd.CombinedOutput()
	found := regexp.MustCompile(`digest = "(.*)"`).FindSubmatch(out)
	if err != nil || found == nil {
		h.t.Fatalf("backup %s: %v\n%s", entry.ID, err, out)
	}
	return string(found[1])
}
