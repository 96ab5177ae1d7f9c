package settings

import (
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// observationTime is how long a blocked cluster is observed.
const observationTime = 20 * time.Second

// countActivity counts the events and assignments during observationTime.
func countActivity(c *cluster.Cluster) (events, assigned int) {
	leader, seq, before := c.Leader(), c.LastEvent(), c.Serials()
	time.Sleep(observationTime)
	if c.Leader() != leader {
		return countActivity(c) // a new leader retries everything immediately
	}
	for node, serial := range c.Serials() {
		assigned += int(serial - before[node])
	}
	return len(c.Since(seq)), assigned
}

func TestFailedRepairsBackOff(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewIdle(t, cluster.Spec{Nodes: cluster.ABC}.String())
	c.Start(cluster.ABC...)
	c.Apply("")
	c.CheckHealthy()

	c.Part("a port that is in use", func(t *testing.T) {
		c.CtlOK("pause")
		c.PgCtl("b", "stop", "-m", "fast")
		l, err := net.Listen("tcp", c.Host("b")+":5432")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		c.CtlOK("resume")
		c.Await("status reports that the port is in use", cluster.NodeHasReason("b", "5432", "port"))
		events, assigned := countActivity(c)
		if events > 5 || assigned > 2 {
			t.Errorf("%s produced %d events and %d assignments\n%s", observationTime, events, assigned, c.Dump())
		}
		l.Close()
		c.CheckHealthy()
	})

	c.Part("a manual change that is repeated continuously", func(t *testing.T) {
		conn := c.Connect("b")
		stop, stopped := make(chan struct{}), make(chan struct{})
		go func() {
			defer close(stopped)
			for n := 0; ; n++ {
				_, _ = conn.Exec(t.Context(), fmt.Sprintf("ALTER SYSTEM SET work_mem = '%dMB'", 8+n%8))
				select {
				case <-stop:
					return
				case <-time.After(50 * time.Millisecond):
				}
			}
		}()
		c.Await("status shows the drift", func(s status.Status) error {
			if len(s.Drift) == 0 {
				return fmt.Errorf("no drift")
			}
			return nil
		})
		events, assigned := countActivity(c)
		close(stop)
		<-stopped
		if events > 60 || assigned > 10 {
			t.Errorf("%s produced %d events and %d assignments\n%s", observationTime, events, assigned, c.Dump())
		}
		c.CheckHealthy()
	})
}
