package status

import (
	"cmp"
	"fmt"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// Problems returns why the cluster is not healthy. The list is empty, and not nil, if it is.
func (s Status) Problems() []string {
	reasons := []string{}
	add := func(format string, args ...any) { reasons = append(reasons, fmt.Sprintf(format, args...)) }
	if !s.Raft.HasQuorum {
		add("the Raft group has no quorum")
	}
	if s.Revision == 0 {
		add("no spec has been applied yet")
	}
	if f := s.Failover; f != nil {
		add("there is no primary: a %s from %s is in progress", f.Kind, f.OldPrimary)
	}
	if s.WritesWait != "" {
		add("%s%s", writesWaitPrefix, s.WritesWait)
	}
	for _, n := range s.Nodes {
		waits := s.Failover != nil && n.Role == state.RoleStandby && n.State == NodeRunning
		switch {
		case n.Healthy, waits: // a standby is well although there is no primary to follow
		case n.Reason != "":
			add("node %s: %s", n.Name, n.Reason)
		default:
			add("node %s is %s", n.Name, n.State)
		}
	}
	for _, n := range s.Nodes {
		for _, c := range n.Certificates {
			if c.Expired {
				add("node %s: the certificate %s has expired on %s", n.Name, cmp.Or(c.File, "for "+string(c.Use)), c.NotAfter.Format(time.DateTime))
			}
		}
	}
	reasons = append(reasons, s.Watch...)
	if s.Backups != nil {
		if problem := archiveProblem(s.Backups.Archive); problem != "" {
			add("WAL is not archived: %s", problem)
		}
		reasons = append(reasons, s.Backups.Unusable...)
	}
	if s.Converged || s.Window != nil {
		return reasons
	}
	if s.Run != 0 {
		add("run %d is in progress", s.Run)
	}
	if len(reasons) == 0 {
		add("the cluster does not match its spec: see ramctrl plan")
	}
	return reasons
}

// archiveProblem returns why WAL is not archived; empty when it is. Unlike the warnings of status, it
// does not wait for a failure to last.
func archiveProblem(a *state.ArchiveReport) string {
	if a != nil && a.Failure != "" {
		return a.Failure
	}
	return state.ArchiveProblem(a)
}
