package adoption

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

func TestPatroniClusterIsAdopted(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	three := cluster.ThreeNodes
	c := cluster.New(t, three.WithDefaults().String())
	patroni := c.StartPatroni(three.Nodes...)
	// Other tests share the machine, so a CPU-starved host must not count as failed.
	imported := c.CtlOK("import", patroni.File("b"), "--name", cluster.Name)
	spec := strings.Replace(imported, "  bootstrap {\n",
		"  failover {\n    detect = \"3s\"\n    lease  = \"9s\"\n  }\n\n  bootstrap {\n", 1)
	c.SetSpec(spec)
	c.Start(three.Nodes...)
	c.AwaitUnmanaged()
	writer := workload.StartWriter(t, c, three.Nodes...)
	writer.End()
	direct := writer.Conninfo
	writer.Conninfo = workload.Conninfo(patroni.StartProxy(three.Nodes...))
	writer.Start(t, "SELECT")

	c.Part("a Patroni that is not paused blocks the adoption", func(t *testing.T) {
		if r := c.TryApply(spec); r.Code != 1 || !strings.Contains(r.Stdout, "patronictl pause --wait") {
			t.Errorf("apply: %s", r)
		}
	})
	patroni.Pause("a")
	names := watchSyncNames(t, c, "a")
	patroni.ControlProxy("disable health primary/a")
	for _, name := range three.Nodes { // the primary is the first
		stopAsAdvised(t, c, spec, patroni.PID(name))
		c.Until("Patroni on node "+name+" has exited", func() bool { return !patroni.Runs(name) })
	}
	wantChanged := []string{"restart_after_crash", "synchronous_standby_names"}
	checkImported(t, c, imported, wantChanged, `node "a" {`, `node "b" {`, `node "c" {`,
		"health = 8008", `on_standby_loss = "degrade"`)
	if strings.Contains(imported, "slot ") {
		t.Error("a slot of Patroni was imported as a slot block")
	}
	c.Apply(spec)
	c.CheckHealthy()
	for name, path := range map[string]string{"a": "/primary", "b": "/replica", "c": "/replica"} {
		c.Until("ramd on node "+name+" serves Patroni's health checks", func() bool { return patroni.Healthy(name, path) })
	}
	patroni.ControlProxy("enable health primary/a")
	writer.End()
	names.end(t)
	writer.CheckPause(t)
	writer.CheckLedger(t, c, three.Nodes...)
	if config := patroni.Ctl("a", "show-config"); !strings.Contains(config, "pause: true") {
		t.Errorf("Patroni is no longer paused, and would act if it were started:\n%s", config)
	}
	c.Part("ram fails over", func(t *testing.T) {
		writer.Conninfo = direct // the proxy takes a minute to switch to another primary
		writer.Start(t, "SELECT")
		c.KillTree("a")
		c.AwaitNewPrimary("a")
		c.Start("a")
		c.CheckHealthy()
		writer.End()
		t.Logf("writes paused for %s\n%s", writer.LongestPause.Round(time.Millisecond), c.CtlOK("explain"))
		writer.CheckLedger(t, c, three.Nodes...)
	})
	c.Await("the status warns about the load balancer's check interval", func(s status.Status) error {
		if !strings.Contains(strings.Join(s.Warnings, "\n"), "checks only every 3s which node is the primary") {
			return fmt.Errorf("warnings: %q", s.Warnings)
		}
		return nil
	})
	c.Part("the servers are released to Patroni", func(t *testing.T) {
		writer.Start(t, "SELECT")
		primary, before := c.AwaitConverged().Primary, map[string]int{}
		t.Log(c.CtlOK("release", "--to", "patroni", "--auto-approve"))
		printed := c.CtlOK("release", "--auto-approve") // repeated, as the messages instruct
		for _, name := range three.Nodes {
			before[name] = c.Postmaster(name)
		}
		if saved := c.ReadData("b", "postgresql.conf.before-ram"); !strings.Contains(saved, "overwritten by Patroni") {
			t.Errorf("the original postgresql.conf was not saved: %q", saved)
		}
		names := watchSyncNames(t, c, primary)
		patroni.RunReleaseCommands(printed)
		c.Until("Patroni has left maintenance mode", func() bool {
			return !strings.Contains(patroni.Ctl(primary, "list"), "Maintenance")
		})
		writer.End()
		names.end(t)
		writer.CheckPause(t)
		writer.CheckReleasedLedger(t, c, three.Nodes...)
		for _, name := range three.Nodes {
			if now := c.Postmaster(name); now != before[name] || now == 0 {
				t.Errorf("PostgreSQL on node %s was restarted: process %d, previously %d", name, now, before[name])
			}
		}
		writer.Start(t, "SELECT")
		patroni.SwitchOver(primary)
		c.Until("the old primary replicates", func() bool { return patroni.Healthy(primary, "/replica") })
		writer.End()
		writer.CheckReleasedLedger(t, c, three.Nodes...)
	})
}

// stopAsAdvised checks that a running Patroni or repmgrd blocks the adoption, and runs the command that the plan prints.
func stopAsAdvised(t *testing.T, c *cluster.Cluster, spec string, pid int) {
	t.Helper()
	command := fmt.Sprint("kill ", pid)
	r := c.TryApply(spec)
	if r.Code != 1 || !strings.Contains(strings.Join(strings.Fields(r.Stdout), " "), "run "+command+", and plan again") {
		t.Fatalf("apply does not advise %q: %s", command, r)
	}
	if out, err := exec.Command("sh", "-c", command).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", command, err, out)
	}
}

// settingChange matches a plan line that changes a setting.
var settingChange = regexp.MustCompile(`~ (\w+) += .* -> .*`)

// changedSettings returns the names of the settings that a plan changes, sorted.
func changedSettings(plan string) (names []string) {
	for _, changed := range settingChange.FindAllStringSubmatch(plan, -1) {
		names = append(names, changed[1])
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// checkImported checks that a spec from "ramctrl spec import" changes exactly the given settings and contains the given
// strings.
func checkImported(t *testing.T, c *cluster.Cluster, imported string, changes []string, texts ...string) {
	t.Helper()
	file := filepath.Join(c.Dir("a"), "imported.hcl")
	if err := os.WriteFile(file, []byte(imported), 0o600); err != nil {
		t.Fatal(err)
	}
	plan := c.CtlOK("plan", file)
	if changed := changedSettings(plan); !slices.Equal(changed, changes) {
		t.Errorf("the plan changes the settings %q, want %q", changed, changes)
	}
	for _, want := range append(texts, "system_identifier = ") {
		if !strings.Contains(strings.Join(strings.Fields(imported), " "), want) {
			t.Errorf("%s is missing", want)
		}
	}
	if strings.Contains(imported, "Not read") {
		t.Error("a server was not read")
	}
	if t.Failed() || testing.Verbose() {
		t.Logf("%s\n%s", imported, plan)
	}
}

// syncNames records how long a primary had each value of synchronous_standby_names.
type syncNames struct {
	stop  context.CancelFunc
	ended sync.WaitGroup
	// seen must not be read until the polling goroutine has exited.
	seen map[string]time.Duration
}

func watchSyncNames(t *testing.T, c *cluster.Cluster, node string) *syncNames {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	s := &syncNames{stop: stop, seen: map[string]time.Duration{}}
	conninfo := fmt.Sprintf("host=%s port=5432 user=app dbname=postgres connect_timeout=2", c.Host(node))
	s.ended.Go(func() {
		for ctx.Err() == nil {
			s.watch(ctx, conninfo)
		}
	})
	t.Cleanup(stop)
	return s
}

// watch polls until the connection is closed.
func (s *syncNames) watch(ctx context.Context, conninfo string) {
	conn, err := pgx.Connect(ctx, conninfo)
	if err != nil {
		time.Sleep(5 * time.Millisecond)
		return
	}
	defer conn.Close(context.WithoutCancel(ctx))
	for last := time.Now(); ; time.Sleep(5 * time.Millisecond) {
		var names string
		if err := conn.QueryRow(ctx, "SHOW synchronous_standby_names").Scan(&names); err != nil {
			return
		}
		s.seen[names] += time.Since(last)
		last = time.Now()
	}
}

func (s *syncNames) end(t *testing.T) {
	t.Helper()
	s.stop()
	s.ended.Wait()
	t.Logf("synchronous_standby_names: %v", s.seen)
	if len(s.seen) == 0 {
		t.Error("synchronous_standby_names was never observed")
	}
	if without := s.seen[""]; without > 0 {
		t.Errorf("synchronous_standby_names was empty for %s", without)
	}
}
