package maintenance

import (
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// A switchover needs the shutdown checkpoint on the next primary, whichever way the operator limits the time that a
// shutdown waits for WAL senders.
func TestSwitchoverIgnoresTheShutdownTimeoutOfWALSenders(t *testing.T) {
	t.Parallel()
	s := cluster.Spec{Nodes: []string{"a", "b"}}.OnMajor(t, 19)
	s.Parameters = "wal_sender_shutdown_timeout = 0"
	c := cluster.NewHealthy(t, s)
	switchOver := func(to string) {
		c.CtlOK("switchover", "--to", to, "--auto-approve")
		c.AwaitPrimary(to)
		c.CheckHealthy()
	}
	c.Part("the spec sets it, and it applies to other clients", func(*testing.T) {
		switchOver("b")
		c.CheckValue("SHOW wal_sender_shutdown_timeout", "0")
	})
	c.Part("it is the default of all roles, and the other limits of replication are off", func(*testing.T) {
		c.Exec("b", "ALTER ROLE ALL SET wal_sender_shutdown_timeout = '1ms'")
		s.Parameters = "wal_sender_timeout = 0\nwal_receiver_timeout = 0\nwal_receiver_status_interval = 0"
		c.Apply(s.String())
		switchOver("a")
		switchOver("b") // the WAL sender of this standby has started after the change
	})
}
