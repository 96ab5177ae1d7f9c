package settings

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/testscripts/cluster"
)

// BenchmarkObjects compares the time of an empty plan for 1,000 roles and 10,000 tables with the time of pg_dumpall
// --schema-only. It also measures the CPU time that the drift checks of these objects add to an idle primary, in
// percent of a core.
func BenchmarkObjects(b *testing.B) {
	const roles, tables = 1000, 10_000
	for b.Loop() {
		base := cluster.Spec{Nodes: []string{"a"}, Parameters: "autovacuum = false\n"}
		c := cluster.New(b, base.String())
		c.Start("a")
		c.Apply("")
		c.AwaitConverged()
		idleBefore := idlePercent(b, c, 20*time.Second)

		c.Exec("a", "CREATE DATABASE orders")
		conn := c.ConnectTo("a", "orders")
		create := fmt.Sprintf(`DO $$ BEGIN FOR i IN 1..%d LOOP
			EXECUTE format('CREATE TABLE public.t%%s (id int, at date)', i); IF i %% 500 = 0 THEN COMMIT; END IF; END LOOP; END $$`, tables)
		if _, err := conn.Exec(b.Context(), create); err != nil {
			b.Fatal(err)
		}
		var blocks strings.Builder
		for i := range roles - 1 {
			fmt.Fprintf(&blocks, "role \"r%d\" {\nlogin = true\nmember_of = [\"readers\"]\n}\n", i)
		}
		base.Cluster = blocks.String() + "role \"readers\" {}\ndatabase \"orders\" {\n" +
			"grant {\nrole = \"readers\"\non = \"tables\"\nschema = \"public\"\nprivileges = [\"select\"]\n}\n}\n"
		c.Apply(base.String())
		c.AwaitConverged()

		program, err := cluster.Program("pg_dumpall")
		if err != nil {
			b.Fatal(err)
		}
		login, file := conn.Config(), c.ApplyFile(base.String())
		plan := medianTime(func() { c.CtlOK("plan", "--detailed-exitcode", file) })
		dump := medianTime(func() {
			cmd := exec.Command(program, "--schema-only", "--no-sync", "-h", login.Host, "-p", fmt.Sprint(login.Port),
				"-U", login.User, "-f", os.DevNull)
			cmd.Env = append(os.Environ(), "PGPASSWORD="+login.Password)
			if out, err := cmd.CombinedOutput(); err != nil {
				b.Fatalf("%v: %s", err, out)
			}
		})
		b.ReportMetric(plan.Seconds(), "s-plan")
		b.ReportMetric(dump.Seconds(), "s-pg_dumpall")
		b.ReportMetric(plan.Seconds()/dump.Seconds(), "ratio")
		b.ReportMetric(idlePercent(b, c, 90*time.Second)-idleBefore, "%cpu-added")
		b.ReportMetric(0, "ns/op")
	}
}

func medianTime(do func()) time.Duration {
	var times []time.Duration
	for range 3 {
		began := time.Now()
		do()
		times = append(times, time.Since(began))
	}
	slices.Sort(times)
	return times[1]
}

// idlePercent returns the CPU use of node a's processes during a period, in percent of a core. It includes child
// processes that have exited.
func idlePercent(b *testing.B, c *cluster.Cluster, period time.Duration) float64 {
	ticks := func() (sum int) {
		for _, p := range c.Processes("a") {
			if proc, err := procfs.NewProc(p.PID); err == nil {
				stat, _ := proc.Stat()
				sum += int(stat.UTime+stat.STime) + stat.CUTime + stat.CSTime
			}
		}
		return sum
	}
	before := ticks()
	time.Sleep(period)
	used := float64(ticks()-before) / period.Seconds() // a tick is 1 % of a second
	b.Logf("%.2f %% of a core during %s", used, period)
	return used
}
