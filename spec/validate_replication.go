package spec

import (
	"fmt"
	"slices"
)

func (c *Cluster) validateReplication(p *problems) {
	r := c.Replication
	modes := []Mode{ModeQuorum, ModeAsync}
	if !slices.Contains(modes, r.Mode) {
		p.errorf("replication.mode", `write "quorum" to lose no acknowledged write, or "async" to be faster and lose up to max_lag`,
			"%q is not a replication mode", r.Mode)
	}
	if !slices.Contains([]OnStandbyLoss{OnStandbyLossWait, OnStandbyLossDegrade}, r.OnStandbyLoss) {
		p.errorf("replication.on_standby_loss", `write "wait" to block commits until enough standbys are back, or "degrade" to continue with fewer`,
			"%q is not a value of on_standby_loss", r.OnStandbyLoss)
	}
	if r.MaxLag < 0 {
		p.errorf("replication.max_lag", `write "0" to forbid loss`, "max_lag is negative")
	}
	c.validateSyncStandbys(p)
	c.validateSurvive(p)
	c.validateClones(p)
}

func (c *Cluster) validateClones(p *problems) {
	r := c.Replication
	if !slices.Contains([]CloneSource{"", CloneFromServer, CloneFromBackup}, r.CloneFrom) {
		p.errorf("replication.clone_from", `write "server" or "backup"`, "%q is not a value of clone_from", r.CloneFrom)
	}
	if r.CloneFrom == CloneFromBackup && c.Archive == nil {
		p.errorf("replication.clone_from", "add an archive block, or remove clone_from",
			"a clone from a backup needs archived WAL")
	}
	if r.CloneMaxRate != 0 && (r.CloneMaxRate < minRate || r.CloneMaxRate > maxRate) {
		p.errorf("replication.clone_max_rate", "leave it out for no limit",
			"clone_max_rate %s cannot be used: PostgreSQL accepts %s to %s per second", r.CloneMaxRate, minRate, maxRate)
	}
}

func (c *Cluster) validateSyncStandbys(p *problems) {
	const at = "replication.sync_standbys"
	k, possible := c.Replication.SyncStandbys, c.MaxSyncStandbys()
	switch {
	case k < 0:
		p.errorf(at, "write 1, or leave it out", "sync_standbys %d is negative", k)
	// A spec without nodes has its own error.
	case k > possible && len(c.Nodes) > 0:
		p.errorf(at, "lower it, or add nodes that hold data and can become primary; witnesses and nodes of priority 0 do not count",
			"sync_standbys is %d, but while one node is primary there %s", k, standbys(possible))
	case c.Replication.Mode == ModeQuorum && k == 0 && possible > 0:
		// Zero is valid only if no standby is promotable.
		p.errorf(at, `write 1 or more, or mode = "async" where acknowledged writes may be lost`,
			"quorum mode with sync_standbys 0 would acknowledge writes that only the primary has")
	case c.Replication.Mode == ModeAsync && k > 0:
		p.warnf(at, `remove it, or write mode = "quorum"`, "sync_standbys has no effect in async mode")
	}
}

func standbys(n int) string {
	switch n {
	case 0:
		return "is no standby"
	case 1:
		return "is 1 standby"
	}
	return fmt.Sprintf("are %d standbys", n)
}
