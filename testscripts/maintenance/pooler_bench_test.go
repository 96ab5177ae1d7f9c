package maintenance

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// manualPooler is a PgBouncer configuration that follows PgBouncer's manual. Its arguments are the addresses of the
// primary and the pooler, the pooler's port, and the auth file.
const manualPooler = `
[databases]
* = host=%[1]s port=5432
[pgbouncer]
listen_addr = %[2]s
listen_port = %[3]d
unix_socket_dir =
auth_type = scram-sha-256
auth_file = %[4]s
pool_mode = transaction
max_client_conn = 1000
server_tls_sslmode = prefer
`

// BenchmarkPooledReads compares "pgbench -S" through a node's pooler and through a manually configured PgBouncer on the
// same host, in alternating order.
func BenchmarkPooledReads(b *testing.B) {
	const pairs = 10
	c := cluster.New(b, cluster.Spec{Nodes: cluster.ABC, UseDefaults: true, Cluster: "  pooler {\n  }\n"}.String())
	c.Start(cluster.ABC...)
	c.Apply("")
	primary := c.AwaitConverged().Primary
	c.Exec(primary, "CREATE ROLE app LOGIN PASSWORD 'secret'")
	c.Exec(primary, "CREATE DATABASE shop OWNER app")
	h := cluster.NewManualServer(b)
	pgbench := func(port int, args ...string) string {
		cmd := exec.Command(filepath.Join(h.Bin, "pgbench"), append(args, "shop")...)
		cmd.Env = append(os.Environ(), "PGHOST="+c.Host(primary), "PGPORT="+strconv.Itoa(port), "PGUSER=app",
			"PGPASSWORD=secret", "PGSSLMODE=disable")
		out, err := cmd.CombinedOutput()
		if err != nil {
			b.Fatalf("pgbench: %v\n%s", err, out)
		}
		return string(out)
	}
	c.Until("the pooler accepts the application's connection", func() bool {
		conn, err := workload.TryPort(b.Context(), c, primary, 6432)
		if err == nil {
			err = conn.Close(b.Context())
		}
		return err == nil
	})
	pgbench(6432, "-i", "-q", "-s", "10")
	const manualPort = 6500
	startManualPooler(b, h, c.Host(primary), manualPort)
	rate := func(port int) float64 {
		found := regexp.MustCompile(`tps = ([0-9.]+)`).FindStringSubmatch(pgbench(port, "-S", "-n", "-c", "16", "-j", "2", "-T", "4"))
		if found == nil {
			b.Fatal("pgbench prints no rate")
		}
		tps, err := strconv.ParseFloat(found[1], 64)
		if err != nil {
			b.Fatal(err)
		}
		return tps
	}
	for b.Loop() {
		var own, manual, ratios []float64
		for i := range pairs {
			var ramTPS, manualTPS float64
			if i%2 == 0 {
				ramTPS, manualTPS = rate(6432), rate(manualPort)
			} else {
				manualTPS, ramTPS = rate(manualPort), rate(6432)
			}
			own, manual, ratios = append(own, ramTPS), append(manual, manualTPS), append(ratios, ramTPS/manualTPS)
		}
		for unit, values := range map[string][]float64{"tps": own, "tps-manual": manual, "ratio": ratios} {
			slices.Sort(values)
			b.ReportMetric((values[(pairs-1)/2]+values[pairs/2])/2, unit)
		}
		b.ReportMetric(0, "ns/op")
	}
}

// startManualPooler runs a separate PgBouncer until the benchmark ends.
func startManualPooler(b *testing.B, h cluster.ManualServer, host string, port int) {
	users, config := filepath.Join(h.Dir, "users"), filepath.Join(h.Dir, "pgbouncer.ini")
	for path, text := range map[string]string{
		users:  `"app" "secret"`,
		config: fmt.Sprintf(manualPooler, host, host, port, users),
	} {
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			b.Fatal(err)
		}
	}
	program, err := exec.LookPath("pgbouncer")
	if err != nil {
		b.Fatalf("%v: run .ci/install/prerequisites.sh --integration", err)
	}
	cmd := exec.Command(program, config)
	// Linux schedules CPU time by session, and ram's pooler has its own.
	cmd.SysProcAttr, cmd.Dir = &syscall.SysProcAttr{Setsid: true, Credential: h.Attr.Credential}, h.Dir
	testenv.Start(b, cmd)
}
