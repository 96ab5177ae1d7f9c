package faults

import "testing"

// A failover of three nodes needs the reports of both standbys, one of which is the Raft leader.
func TestFaultsLeaderReceivesNoReports(t *testing.T) {
	c := formed(t, threeNodes, Relaxed)
	for _, f := range []struct {
		rule string
		// peer returns Drop.Peer, given the standby that does not lead.
		peer func(standby string) string
	}{
		{"a standby that cannot reach the leader reports through another node", func(standby string) string { return standby }},
		{"a leader that no node can reach resigns", func(string) string { return "" }},
	} {
		c.Part(f.rule, func(*testing.T) {
			primary := c.awaitStablePrimary()
			var leader string
			c.Until("a standby is the Raft leader", func() bool {
				leader = c.Leader()
				return leader != primary
			})
			w := c.StartWriter(Pace{})
			c.AwaitAcknowledged(w, 20)
			c.Net.Drop(Drop{Host: leader, Peer: f.peer(c.Others(primary, leader)[0]), Ports: []uint16{APIPort}})
			// The old primary cannot start again, but its ramd remains to forward reports.
			c.must(c.slowStart(primary))
			c.Until("a standby is promoted", func() bool {
				for _, node := range c.Others(primary) {
					if recovering, _ := c.tryQuery(node, "SELECT pg_is_in_recovery()"); recovering == "f" {
						return true
					}
				}
				return false
			})
			c.AwaitAcknowledged(w, 20)
			c.Repair()
			c.CheckLedger(c.CheckRecovered().Primary, w.Stop())
		})
	}
}
