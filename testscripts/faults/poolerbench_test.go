package faults

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// BenchmarkPooledSwitchover measures the longest transaction during a switchover, for a client that writes every 5 ms
// through a pooler. It compares that with the same client's outage without poolers.
func BenchmarkPooledSwitchover(b *testing.B) {
	c := New(b, threeNodes, Defaults)
	c.Form()
	c.ExecPrimary("CREATE ROLE clerk LOGIN PASSWORD 'secret'")
	switchover := outages[len(outages)-1]
	reportPairs(b, func(pooled bool) time.Duration {
		primary := c.usePoolers(pooled)
		if !pooled {
			return c.measure(switchover)
		}
		return c.longestPooledWrite(c.HostOf(c.Others(primary)[0]), func() { switchover.inject(c, primary) })
	})
}

// scriptedPooler is the configuration of a PgBouncer on the client host. Its arguments are its directory and the
// addresses of the primary and the pooler.
const scriptedPooler = `
[databases]
* = host=%[2]s port=5432
[pgbouncer]
listen_addr = %[3]s
listen_port = 6432
unix_socket_dir = %[1]s
auth_type = scram-sha-256
auth_file = %[1]s/users
admin_users = clerk
pool_mode = transaction
server_tls_sslmode = prefer
server_login_retry = 0.1
ignore_startup_parameters = tcp_user_timeout
`

// switchoverScript switches over to node $1 at the address $2, while the PgBouncer of scriptedPooler is paused.
const switchoverScript = `
console() { PGPASSWORD=secret psql -Xq -h "$PWD" -p 6432 -U clerk -d pgbouncer -c "$1"; }
console PAUSE
ramctrl switchover --to "$1" --auto-approve
sed -i "s/host=[0-9.]*/host=$2/" pgbouncer.ini
console RELOAD
console RESUME
`

// BenchmarkScriptedSwitchover compares the longest transaction during a switchover through ram's pooler and through an
// external PgBouncer, which a shell script pauses and resumes.
func BenchmarkScriptedSwitchover(b *testing.B) {
	c := New(b, threeNodes, Defaults)
	c.Form()
	c.ExecPrimary("CREATE ROLE clerk LOGIN PASSWORD 'secret'")
	programs, err := cluster.Programs()
	c.must(err)
	reportPairs(b, func(own bool) time.Duration {
		primary := c.usePoolers(own)
		to := c.Others(primary)[0]
		if own {
			return c.longestPooledWrite(c.HostOf(to), func() { c.CtlOK("switchover", "--to", to, "--auto-approve") })
		}
		dir, stop := c.startScriptedPooler(primary)
		defer stop()
		return c.longestPooledWrite(c.Client, func() {
			script := exec.Command("sh", "-ec", switchoverScript, "-", to, c.Host(to))
			script.Dir, script.Env = dir, append(c.CtlEnv(), "PATH="+programs+":"+os.Getenv("PATH"))
			c.must(c.Client.Start(script))
			c.must(script.Wait())
		})
	})
}

func (c *Cluster) startScriptedPooler(primary string) (dir string, stop func()) {
	c.T().Helper()
	dir = c.clientFile("pgbouncer")
	c.must(errors.Join(os.MkdirAll(dir, 0o777), os.Chmod(dir, 0o777)))
	config := filepath.Join(dir, "pgbouncer.ini")
	c.must(os.WriteFile(filepath.Join(dir, "users"), []byte(`"clerk" "secret"`), 0o644))
	c.must(os.WriteFile(config, fmt.Appendf(nil, scriptedPooler, dir, c.HostOf(primary).Addr, c.Client.Addr), 0o644))
	return dir, c.startAtClient(exec.Command("pgbouncer", "-u", "postgres", config))
}

// longestPooledWrite writes through a host's pooler during a planned change, and returns the longest write latency. No
// write may fail.
func (c *Cluster) longestPooledWrite(pooler *Host, change func()) time.Duration {
	c.T().Helper()
	w := c.startPooledWriter(pooler)
	began := time.Now()
	change()
	return c.stopPooledWriter(w, began)
}
