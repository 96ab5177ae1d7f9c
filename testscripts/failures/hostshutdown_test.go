package failures

import (
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// underSystemd gives every ramd of a cluster the environment of a systemd service. It returns a function that sets the
// state that systemctl is-system-running prints. .ci/systems/service.sh tests the same with a real systemd.
func underSystemd(t *testing.T, c *cluster.Cluster) (setState func(string)) {
	t.Helper()
	dir := t.TempDir()
	socket := "@ram-test-notify-" + c.Host("a")
	notifications, err := net.ListenPacket("unixgram", socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { notifications.Close() })
	go func() {
		for message := make([]byte, 1024); ; {
			if _, _, err := notifications.ReadFrom(message); err != nil {
				return
			}
		}
	}()
	c.Setenv("NOTIFY_SOCKET", socket)
	c.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	return func(state string) {
		script := "#!/bin/sh\n[ \"$1\" = is-system-running ] && echo " + state + "\nexit 1\n"
		if err := testenv.WriteProgram(filepath.Join(dir, "systemctl"), []byte(script)); err != nil {
			t.Fatal(err)
		}
	}
}

// checkShutDown checks that no process of a node is left, and that its server was shut down cleanly.
func checkShutDown(t *testing.T, c *cluster.Cluster, node string) {
	t.Helper()
	control, err := pg.ParseControlData([]byte(c.ReadData(node, "global/pg_control")))
	if err != nil || !strings.HasPrefix(control.State, "shut down") {
		t.Fatalf("the server of node %s is %q after ramd has exited (%v)\n%s", node, control.State, err, c.Dump())
	}
	c.CheckNoProcess(node)
}

// checkSwitchesOver stops the primary's ramd with stop, checks that it switches over first, and starts it again.
func checkSwitchesOver(t *testing.T, c *cluster.Cluster, stop func(node string)) {
	t.Helper()
	c.AwaitLeaderOffPrimary()
	old := c.AwaitConverged().Primary // ramd requests the switchover only once
	stop(old)
	checkShutDown(t, c, old)
	c.AwaitNewPrimary(old)
	list := c.CtlOK("operation", "list")
	if !regexp.MustCompile(`switchover +done .*shutdown of the host of node ` + old).MatchString(list) {
		t.Errorf("the shutdown did not switch over:\n%s\n%s", list, c.Dump())
	}
	c.Write()
	c.Start(old)
	c.CheckHealthy()
}

func TestHostShutdown(t *testing.T) {
	t.Parallel()
	s := cluster.ThreeNodes.WithFailover()
	s.Lease = 30 * time.Second // a handover waits for an election for less than half of the lease
	c := cluster.New(t, s.String())
	setState := underSystemd(t, c)
	setState("degraded")
	c.Start(s.Nodes...)
	c.Apply("")
	c.CheckHealthy()

	c.Part("a restart of ramd alone leaves PostgreSQL running", func(t *testing.T) {
		primary := c.Primary()
		before := c.Postmaster(primary)
		c.Stop(primary)
		if _, runs := cluster.ReadProcess(before); !runs {
			t.Error("PostgreSQL has stopped together with ramd")
		}
		c.Start(primary)
		c.CheckHealthy()
	})
	c.Part("the primary switches over before its package is removed", func(t *testing.T) {
		script, err := os.ReadFile("../../cmd/packages/preremove.sh")
		if err != nil {
			t.Fatal(err)
		}
		signal := unix.SignalNum(string(regexp.MustCompile(`--signal=(\w+)`).FindSubmatch(script)[1]))
		checkSwitchesOver(t, c, func(node string) { c.Signal(signal, node) })
	})
	setState("stopping")
	c.Part("the primary switches over before it stops", func(t *testing.T) {
		checkSwitchesOver(t, c, func(node string) { c.Stop(node) })
	})
	c.Part("a cluster whose hosts shut down, the primary's last, starts again", func(t *testing.T) {
		primary := c.Primary()
		for _, node := range append(s.Without(primary).Nodes, primary) {
			c.Stop(node)
			if node != primary { // without a majority, the primary's lease may expire first
				checkShutDown(t, c, node)
			}
		}
		c.CheckNoProcess(primary)
		setState("running")
		c.Start(s.Nodes...)
		c.CheckHealthy()
	})
}
