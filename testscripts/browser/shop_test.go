package browser

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

const (
	shopCluster  = "orders"
	shopDatabase = "shop"
	// slowStatement is the part of the application's statement that needs the index orders_by_customer.
	slowStatement = "FROM orders WHERE customer ="
)

// shop is a cluster of three nodes that follows a Git repository, has backups, and serves an application.
type shop struct {
	*cluster.Cluster
	repo *gittest.Repo
	// admin is the secret of the token ann.
	admin string
	// spec and variables, which has variable blocks, are the content of the next commit.
	spec      cluster.Spec
	variables string
}

// newShop creates the cluster and its tables, and starts the application. Every later commit needs approval.
func newShop(t *testing.T) *shop {
	t.Helper()
	_, repository := cluster.EmptyRepository(t)
	s := &shop{Cluster: cluster.New(t, ""), repo: gittest.New(t)}
	s.spec = cluster.Spec{
		Nodes: cluster.ABC, AutoFailover: true,
		Postgres:   "hba = [\"host shop app 127.0.0.0/8 scram-sha-256\"]\n",
		Parameters: "shared_preload_libraries = \"pg_stat_statements\"\nmax_connections = 100\nwork_mem = \"4MB\"\n",
		Cluster: cluster.RepositoryAt(repository) + fmt.Sprintf(`
			source "git" {
				url                  = %q
				require_approval_for = "all"
			}
			endpoint { names = ["orders.db.example.org"] }
			archive { repository = "main" }
			backup "nightly" {
				repository = "main"
				schedule   = %q
			}
			database "shop" {
				extension "pg_stat_statements" {}
			}
			`, s.repo.URL(), inHalfADay()),
	}
	first := s.commit("Create the cluster")
	s.start(s.spec.Nodes...)
	s.AwaitFormed()
	s.CtlOK("source", "wait", "--commit", first)
	s.admin = token(s.Cluster, "ann", "admin")
	s.ExecIn("a", shopDatabase,
		"CREATE ROLE app LOGIN PASSWORD 'app' IN ROLE pg_read_all_data, pg_write_all_data",
		"CREATE TABLE customers (id int PRIMARY KEY, name text, last_order timestamptz)",
		"CREATE TABLE products (id int PRIMARY KEY, name text, stock int)",
		"CREATE TABLE orders (id bigserial PRIMARY KEY, customer int, product int, total numeric, placed timestamptz)",
		"INSERT INTO customers SELECT n, md5(n::text) FROM generate_series(1, 20000) n",
		"INSERT INTO products SELECT n, md5(n::text), 1000000 FROM generate_series(1, 2000) n",
		"INSERT INTO orders (customer, product, total, placed) "+
			"SELECT n % 20000, n % 2000, n % 97, now() FROM generate_series(1, 150000) n",
		"CREATE INDEX orders_by_customer ON orders (customer)",
		"VACUUM ANALYZE",
		"SELECT pg_stat_statements_reset()")
	s.startApplication(t)
	return s
}

// start starts the ramds of nodes.
func (s *shop) start(nodes ...string) {
	for _, node := range nodes {
		s.StartWith(node, "--git-url", s.repo.URL())
	}
}

// inHalfADay returns a daily schedule that does not run during a test.
func inHalfADay() string { return fmt.Sprintf("0 %d * * *", (time.Now().UTC().Hour()+12)%24) }

// commit commits the spec, and returns the ID of the commit.
func (s *shop) commit(subject string, args ...string) string {
	s.repo.Write("cluster.hcl", s.variables+s.Text(strings.Replace(s.spec.String(), cluster.Name, shopCluster, 1)))
	return s.repo.Commit(subject, args...)
}

// set changes a parameter in the spec of the next commit. value is an HCL expression.
func (s *shop) set(name, value string) {
	var kept strings.Builder
	for line := range strings.Lines(s.spec.Parameters) {
		if !strings.HasPrefix(line, name+" = ") {
			kept.WriteString(line)
		}
	}
	s.spec.Parameters = kept.String() + name + " = " + value + "\n"
}

// setSensitive is like set, but takes the value from a sensitive variable. A spec can have only one such parameter.
func (s *shop) setSensitive(name, value string) {
	s.variables = fmt.Sprintf("variable \"key\" {\n  sensitive = true\n  default = %q\n}\n", value)
	s.set(fmt.Sprintf("%q", name), "var.key")
}

// propose commits the spec, and waits until the commit awaits approval.
func (s *shop) propose(subject string, args ...string) string {
	s.T().Helper()
	id := s.commit(subject, args...)
	s.CtlOK("source", "sync")
	s.Until("commit "+id+" awaits approval", func() bool {
		status, ok := s.Status()
		return ok && status.Source.Head == id && len(status.Source.Effects) > 0
	})
	return id
}

// change commits the spec, approves the commit, and waits for its rollout.
func (s *shop) change(subject string, args ...string) {
	s.T().Helper()
	id := s.propose(subject, args...)
	request := map[string]string{"commit": id}
	if err := s.RequestAs(s.admin, s.Primary(), http.MethodPost, "/source/approve", request, nil); err != nil {
		s.T().Fatal(err)
	}
	s.CtlOK("source", "wait", "--commit", id)
}

// driftOnce changes a setting manually, and waits until ram has reverted it.
func (s *shop) driftOnce() {
	s.T().Helper()
	s.Exec(s.Primary(), "ALTER SYSTEM SET work_mem = '1GB'")
	s.Until("the manual change is reverted", func() bool {
		return strings.Contains(s.Ctl("spec", "drift").Stdout, "reverted")
	})
}

// token creates a token, and waits until all running nodes accept it.
func token(c *cluster.Cluster, name, role string) string {
	c.T().Helper()
	var created struct{ Token string }
	request := map[string]string{"name": name, "role": role}
	if err := c.RequestAs(c.Token(), c.Running()[0], http.MethodPost, "/tokens/create", request, &created); err != nil {
		c.T().Fatal(err)
	}
	for _, node := range c.Running() {
		c.Until("node "+node+" accepts the new token", func() bool {
			return c.RequestAs(created.Token, node, http.MethodGet, "/status", nil, nil) == nil
		})
	}
	return created.Token
}

// connectAsApp opens a session of the application on the primary.
func (s *shop) connectAsApp(ctx context.Context, application string) (*pgx.Conn, error) {
	return pgx.Connect(ctx, fmt.Sprintf("host=%s,%s,%s user=app password=app dbname=%s application_name='%s' "+
		"target_session_attrs=read-write connect_timeout=2", s.Host("a"), s.Host("b"), s.Host("c"), shopDatabase, application))
}

// startApplication runs clients that place orders until the test ends. They reconnect after an error.
func (s *shop) startApplication(t *testing.T) {
	const clients = 4
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	t.Cleanup(func() {
		stop()
		running.Wait()
	})
	for range clients {
		running.Go(func() {
			for ctx.Err() == nil {
				if conn, err := s.connectAsApp(ctx, "storefront"); err == nil {
					for placeOrder(ctx, conn) == nil {
						time.Sleep(thinkTime())
					}
					conn.Close(context.Background())
				}
				time.Sleep(200 * time.Millisecond)
			}
		})
	}
}

// thinkTime is the pause between the orders of a client. It varies over minutes, so that the charts have a shape.
func thinkTime() time.Duration {
	seconds := float64(time.Now().Unix())
	wave := 1 + 0.3*math.Sin(seconds/130) + 0.15*math.Sin(seconds/37)
	return time.Duration(wave * rand.ExpFloat64() * float64(150*time.Millisecond))
}

func placeOrder(ctx context.Context, conn *pgx.Conn) error {
	customer, product := 2+rand.IntN(19999), 1+rand.IntN(2000) // customer 1 is for blockSession
	var b pgx.Batch
	b.Queue("SELECT count(*), sum(total) "+slowStatement+" $1", customer)
	b.Queue("INSERT INTO orders (customer, product, total, placed) VALUES ($1, $2, $3, now())", customer, product, 42)
	b.Queue("UPDATE products SET stock = stock - 1 WHERE id = $1", product)
	b.Queue("UPDATE customers SET last_order = now() WHERE id = $1", customer)
	return conn.SendBatch(ctx, &b).Close()
}

// blockSession runs a statement that locks customer 1 and keeps running, and a second one that waits for it. The channel
// receives the result of the first statement. The function ends both sessions.
func (s *shop) blockSession(application, holding, waiting string) (held <-chan error, end func()) {
	s.T().Helper()
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	begin := func(application, statement, waitEvent string) <-chan error {
		conn, err := s.connectAsApp(ctx, application)
		if err != nil {
			s.T().Fatal(err)
		}
		pid, result := conn.PgConn().PID(), make(chan error, 1)
		running.Go(func() {
			defer conn.Close(context.Background())
			_, err := conn.Exec(ctx, statement)
			result <- err
		})
		s.Until("the session waits for "+waitEvent, func() bool {
			return len(s.Query(s.Primary(), "SELECT state FROM pg_stat_activity WHERE pid = $1 AND wait_event = $2",
				pid, waitEvent)) == 1
		})
		return result
	}
	end = func() {
		// A closed connection does not end a statement that is sleeping.
		s.Query(s.Primary(), "SELECT pg_cancel_backend(pid)::text FROM pg_stat_activity WHERE wait_event = 'PgSleep'")
		cancel()
		running.Wait()
	}
	s.T().Cleanup(cancel)
	held = begin(application, holding+"; SELECT pg_sleep(3600)", "PgSleep")
	begin("storefront", waiting, "transactionid")
	return held, end
}
