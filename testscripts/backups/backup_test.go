package backups

import (
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// writer commits transactions on a node until it is stopped.
type writer struct {
	stop  chan struct{}
	ended sync.WaitGroup
	done  int // the number of transactions; must not be read before ended.Wait returns
}

func startWriter(t *testing.T, c *cluster.Cluster, node string) *writer {
	t.Helper()
	conn := c.Connect(node)
	w := &writer{stop: make(chan struct{})}
	w.ended.Go(func() {
		for {
			select {
			case <-w.stop:
				return
			default:
			}
			if w.write(t, conn) != nil {
				return
			}
		}
	})
	return w
}

func (w *writer) write(t *testing.T, conn *pgx.Conn) error {
	account, delta := rand.IntN(900)+1, rand.IntN(1000)
	return pgx.BeginFunc(t.Context(), conn, func(tx pgx.Tx) error {
		if _, err := tx.Exec(t.Context(), "UPDATE accounts SET balance = balance + $2 WHERE id = $1", account, delta); err != nil {
			return err
		}
		_, err := tx.Exec(t.Context(), "INSERT INTO history (account, delta) VALUES ($1, $2)", account, delta)
		w.done++
		return err
	})
}

// end stops the writer and returns how many transactions it has committed.
func (w *writer) end() int {
	close(w.stop)
	w.ended.Wait()
	return w.done
}

// mark commits a transaction on a node and returns its time on the server's clock.
func mark(t *testing.T, c *cluster.Cluster, node, name string) time.Time {
	t.Helper()
	session := c.Session(node)
	defer session.Close()
	session.Query("CREATE TABLE IF NOT EXISTS marks (name text)")
	session.Query("INSERT INTO marks VALUES ($1)", name)
	text := session.Query("SELECT to_char(pg_xact_commit_timestamp(xmin) AT TIME ZONE 'UTC', "+
		"'YYYY-MM-DD\"T\"HH24:MI:SS.US\"Z\"') FROM marks WHERE name = $1", name)[0]
	at, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		t.Fatal(err)
	}
	return at
}

// between returns the midpoint of two times, formatted for ramctrl.
func between(a, b time.Time) string { return a.Add(b.Sub(a) / 2).Format(time.RFC3339Nano) }

// stored is a backup in ramctrl's JSON output.
type stored struct {
	state.CatalogBackup
	Role         string `json:"role"`
	Encrypted    bool   `json:"encrypted"`
	Verification *struct {
		OK    bool   `json:"ok"`
		Error string `json:"error"`
		LSN   pg.LSN `json:"lsn"`
		Pages int64  `json:"pages"`
	} `json:"verification"`
	Objects []storedObject `json:"objects"`
	Range   *struct {
		From     pg.LSN      `json:"from"`
		To       pg.LSN      `json:"to"`
		Timeline pg.Timeline `json:"timeline"`
		Gap      string      `json:"gap"`
	} `json:"range"`
}

type storedObject struct {
	Name string `json:"name"`
}

// backups returns the backups in the repository, oldest first.
func backups(c *cluster.Cluster) []stored {
	var list struct {
		Backups []stored `json:"backups"`
	}
	c.CtlJSON(&list, "backup", "list")
	return list.Backups
}

// backupOf returns the details of a backup.
func backupOf(c *cluster.Cluster, id string) stored {
	var detail stored
	c.CtlJSON(&detail, "backup", "show", id)
	return detail
}

// checkContents checks the contents of all nodes, and then that the cluster is healthy.
func checkContents(t *testing.T, c *cluster.Cluster, want map[string]string) {
	t.Helper()
	s, _ := c.Status()
	for _, n := range s.Nodes {
		var diff string
		c.Until("node "+n.Name+" has the expected contents", func() bool {
			diff = cmp.Diff(want, c.Contents(n.Name))
			return diff == "" || n.Role == state.RolePrimary
		})
		if diff != "" {
			t.Errorf("contents of node %s (-want +got):\n%s", n.Name, diff)
		}
	}
	c.ResetExpectedRows()
	c.CheckHealthy()
}

// betweenMarks returns a time between two transactions, and the contents at that time.
func betweenMarks(t *testing.T, c *cluster.Cluster) (contents map[string]string, at string) {
	t.Helper()
	primary := c.Primary()
	one := mark(t, c, primary, "one")
	contents = c.Contents(primary)
	return contents, between(one, mark(t, c, primary, "two"))
}
