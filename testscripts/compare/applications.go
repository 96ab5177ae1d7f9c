package compare

import (
	"bufio"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/faults"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// A route returns the connection string of a driver, without the password, or "" if the driver is not measured.
// standby is a node that survives the fault.
type route func(d *deployment, driver, standby string) string

var (
	ramEndpoint = &contender{
		name: "ram-endpoint", label: "ram, endpoint", color: 0, nodes: threeNodes, bridged: true,
		deploy:   deployRamWith("endpoint {\naddress = \""+faults.VirtualAddress+"\"\n}\n", toVirtualAddress),
		settings: "An `endpoint` block with an `address`. The connection strings have only that address.",
	}
	ramPooler = &contender{
		name: "ram-pooler", label: "ram, surviving pooler", color: 1, nodes: threeNodes, bridged: true,
		deploy: deployRamWith("pooler {\n}\n", func(d *deployment, driver, standby string) string {
			withoutPrepared := map[string]string{"pgx": "&default_query_exec_mode=exec", "jdbc": "&prepareThreshold=0"}
			return plainDSN(driver, d.Host(standby)+":6432") + withoutPrepared[driver]
		}),
		settings: "A `pooler` block. The connection strings name the pooler of a standby, and disable prepared statements.",
	}
	ramDSN = &contender{
		name: "ram-dsn", label: "ram, list of nodes", color: 4, nodes: threeNodes, bridged: true,
		deploy: deployRamWith("", func(d *deployment, driver, _ string) string {
			if driver != "libpq" {
				return ""
			}
			return strings.TrimSpace(d.CtlOK("dsn", "--user", "app", "--workload", "short"))
		}),
		settings: "libpq with the string from `ramctrl connect dsn --workload short`, which lists all nodes.",
	}
	patroniKeepalived = &contender{
		name: "patroni-keepalived", label: "Patroni with keepalived", color: 3, nodes: threeNodes, bridged: true,
		deploy: func(d *deployment) string {
			password := patroniDefault.deploy(d)
			d.startKeepalived()
			d.route = toVirtualAddress
			return password
		},
		settings: "Patroni's default timing. keepalived checks `/primary` and advertises every second, and holds a virtual " +
			"address. The connection strings have only that address.",
	}
)

func deployRamWith(blocks string, r route) func(*deployment) string {
	return func(d *deployment) string {
		d.manager, d.route = ramCluster{d}, r
		return ramCluster{d}.form(blocks)
	}
}

func toVirtualAddress(_ *deployment, driver, _ string) string {
	return plainDSN(driver, faults.VirtualAddress+":5432")
}

func plainDSN(driver, address string) string {
	dsn := "postgresql://" + address + "/postgres?user=app"
	if driver == "jdbc" {
		return "jdbc:" + dsn
	}
	return dsn
}

const keepalivedConfig = `global_defs {
  script_user root
}
vrrp_script primary {
  script "/usr/bin/curl -sfo /dev/null http://%s:8008/primary"
  interval 1
  timeout 3
}
vrrp_instance postgres {
  interface ram0
  virtual_router_id 1
  advert_int 1
  unicast_peer {
    %s
  }
  virtual_ipaddress {
    %s
  }
  track_script {
    primary
  }
}
`

func (d *deployment) startKeepalived() {
	d.noteVersion("keepalived", "keepalived", "--version")
	for _, node := range d.Nodes() {
		var peers []string
		for _, other := range d.Others(node) {
			peers = append(peers, d.Host(other))
		}
		text := fmt.Sprintf(keepalivedConfig, d.Host(node), strings.Join(peers, "\n    "), faults.VirtualAddress)
		file := d.writeFile(node, "keepalived.conf", text)
		cmd := exec.Command("keepalived", "--dont-fork", "--log-console", "--no-syslog", "--vrrp", "--use-file", file,
			"--pid", file+".pid", "--vrrp_pid", file+".vrrp.pid")
		cmd.Dir, cmd.SysProcAttr = d.Dir(node), &syscall.SysProcAttr{}
		d.startDaemon(node, cmd)
	}
}

// A driver is a client library. command runs its program in testdata, from the directory of .ci/install/drivers.sh; it
// is nil for pgx, which runs in this process.
type driver struct {
	name, label string
	command     []string
}

var drivers = []driver{
	{"libpq", "libpq", []string{"python", "application.py"}},
	{"pgx", "pgxpool", nil},
	{"jdbc", "JDBC", []string{"java", "-XX:TieredStopAtLevel=1", "Application.java"}},
	{"node", "node-postgres", []string{"node", "application.cjs"}},
}

// An activity is what a client does when the host is lost. sleep is the duration of its statement there, in seconds.
type activity struct {
	name  string
	sleep int
}

var activities = []activity{{"busy", 0}, {"waiting", 3600}}

func clientMetric(d driver, a activity) string { return d.name + "_" + a.name + "_s" }

// applicationLimit is the time after which a client counts as still waiting.
const applicationLimit = 90 * time.Second

var applicationSection = section{
	title: "What applications see",
	method: "The primary's host is cut off silently, and stays so. The time is from then until each client's first commit " +
		"on the new primary. The clients run together, with their default settings and without a timeout of their own, " +
		"and retry after 20 ms. A busy client commits every 20 ms. A waiting one awaits the result of a long statement, " +
		"which is short on the new primary. libpq is used through psycopg. **90 s means that the client was still " +
		"waiting when the measurement ended.** The first line is the client of the section on faults, in the same run.",
	contenders: []*contender{ramEndpoint, ramPooler, ramDSN, patroniKeepalived},
	summary: &metric{
		title: "Time until the next commit", unit: "s", chart: "applications.svg", logarithmic: true,
		note: "The primary's host is cut off; default settings; 90 s is still waiting; logarithmic scale",
	},
	metrics: applicationMetrics(),
	rows:    []row{{"applications", "Host cut off", (*deployment).measureApplications}},
}

func applicationMetrics() []metric {
	metrics := []metric{{name: outageMetric, title: "Failover, with 100 ms timeouts", unit: "s"}}
	for _, d := range drivers {
		for _, a := range activities {
			metrics = append(metrics, metric{name: clientMetric(d, a), title: d.label + ", " + a.name, unit: "s"})
		}
	}
	return metrics
}

// measureApplications leaves the old primary cut off, so it must be the only row of its contenders.
func (d *deployment) measureApplications() sample {
	d.settle()
	old := d.primary()
	d.ExecPrimary("CREATE ROLE app LOGIN PASSWORD 'app'; CREATE TABLE application (client text); GRANT ALL ON application TO app")
	commits := d.startClients(old)
	w := d.StartWriter(faults.Pace{Timeout: 100 * time.Millisecond})
	d.AwaitAcknowledged(w, 50)
	time.Sleep(time.Second + rand.N(d.manager.cycle()))
	for name, committed := range commits {
		if len(committed) > 0 {
			d.T().Fatalf("the primary has changed before the fault, according to the client %s", name)
		}
	}
	begun := time.Now()
	d.Net.Cut(old)
	limit, cancel := context.WithTimeout(d.T().Context(), applicationLimit)
	defer cancel()
	measured := sample{}
	for name, committed := range commits {
		measured[name] = applicationLimit.Seconds()
		for len(committed) == 0 && clock.Sleep(limit, 100*time.Millisecond) {
		}
		if len(committed) > 0 {
			measured[name] = (<-committed).Sub(begun).Seconds()
		}
	}
	d.AwaitAcknowledged(w, 50)
	measured[outageMetric] = w.Stop().LongestOutageSince(begun).Length().Seconds()
	return measured
}

// startClients starts a client for each driver and activity, and waits until all use the primary. It returns the
// results of startClient, by metric.
func (d *deployment) startClients(primary string) map[string]<-chan time.Time {
	session := d.Session(primary)
	defer session.Close()
	moved := fmt.Sprintf("pg_postmaster_start_time() <> '%s'", session.Query("SELECT pg_postmaster_start_time()::text")[0])
	commits := map[string]<-chan time.Time{}
	for _, driver := range drivers {
		dsn := d.route(d, driver.name, d.Others(primary)[0])
		for _, a := range activities {
			if name := clientMetric(driver, a); dsn != "" {
				commits[name] = d.startClient(driver, dsn+"&password=app", fmt.Sprintf("INSERT INTO application SELECT '%s' "+
					"FROM pg_sleep(CASE WHEN %s THEN 0 ELSE %d END) RETURNING %[2]s AS moved", name, moved, a.sleep))
			}
		}
	}
	const active = `SELECT client FROM application UNION
		SELECT split_part(query, chr(39), 2) FROM pg_stat_activity WHERE wait_event = 'PgSleep'`
	for name := range commits {
		d.Until("the client "+name+" uses the primary", func() bool { return slices.Contains(session.Query(active), name) })
	}
	return commits
}

// startClient starts a client that repeats a query, reconnecting after errors, until it returns true. The channel then
// receives the time. An external program signals that by printing a line.
func (d *deployment) startClient(driver driver, dsn, query string) <-chan time.Time {
	committed, ctx := make(chan time.Time, 1), d.T().Context()
	if driver.command == nil {
		config, err := pgxpool.ParseConfig(dsn)
		d.must(err)
		config.ConnConfig.DialFunc = d.Client.Dial
		pool, err := pgxpool.NewWithConfig(ctx, config)
		d.must(err)
		go func() {
			defer pool.Close()
			for moved := false; clock.Sleep(ctx, 20*time.Millisecond); {
				if pool.QueryRow(ctx, query).Scan(&moved) == nil && moved {
					committed <- time.Now()
					return
				}
			}
		}()
		return committed
	}
	dir := testenv.Provide(d.T(), "drivers")
	cmd := exec.CommandContext(ctx, filepath.Join(dir, driver.command[0]), slices.Concat(driver.command[1:], []string{dsn, query})...)
	cmd.Dir, cmd.Stderr, cmd.SysProcAttr = "testdata", os.Stderr, &syscall.SysProcAttr{Setsid: true}
	cmd.Env = cluster.Environment("NODE_PATH="+filepath.Join(dir, "node_modules"), "CLASSPATH="+filepath.Join(dir, "jdbc.jar"))
	output, err := cmd.StdoutPipe()
	d.must(err)
	d.must(d.Client.Start(cmd))
	go func() {
		if bufio.NewScanner(output).Scan() {
			committed <- time.Now()
		}
		_ = cmd.Wait()
	}()
	return committed
}
