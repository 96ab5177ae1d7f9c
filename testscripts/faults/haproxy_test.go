package faults

import (
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// BenchmarkHAProxy compares the outage of a client behind HAProxy, configured by "ramctrl tools example haproxy", with
// that of a multi-host client. Both clients write during the same faults. The proxied client has a long timeout, so it
// waits until HAProxy closes its connection.
func BenchmarkHAProxy(b *testing.B) {
	pace := Pace{Timeout: 10 * time.Second}
	for _, o := range []outage{outages[0], outages[2], outages[len(outages)-1]} {
		b.Run(o.name, func(b *testing.B) {
			c := New(b, threeNodes, Defaults)
			c.Form()
			proxied := c.startHAProxy()
			var proxiedOutage time.Duration
			reportPairs(b, func(second bool) (direct time.Duration) {
				if second {
					return proxiedOutage
				}
				w := c.startWriter(pace, c.newTable("proxied"), proxied, false)
				c.AwaitAcknowledged(w, 100)
				l, begin := c.recordOutage(o)
				c.AwaitAcknowledged(w, 100)
				proxiedOutage = w.Stop().LongestOutageSince(begin).Length()
				c.CheckLedger(c.Primary(), w.Stop())
				return l.LongestOutageSince(begin).Length()
			})
		})
	}
}

// startHAProxy runs HAProxy on the client host until the test ends, and returns the configuration for connecting
// through it.
func (c *Cluster) startHAProxy() *pgx.ConnConfig {
	c.T().Helper()
	file := c.clientFile("haproxy.cfg")
	c.must(os.WriteFile(file, []byte(c.CtlOK("example", "haproxy")), 0o644))
	c.startAtClient(exec.Command("haproxy", "-db", "-f", file))
	config := at(c.Superuser(), c.Client, c.Client)
	config.Port = 5000
	return config
}

// startAtClient runs a command on the client host until stop is called or the test ends.
func (c *Cluster) startAtClient(cmd *exec.Cmd) (stop func()) {
	c.T().Helper()
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // Linux schedules CPU time by session, and each server has its own
	c.must(c.Client.Start(cmd))
	stop = func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}
	c.T().Cleanup(stop)
	return stop
}
