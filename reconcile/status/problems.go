package status

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// Problems returns the reasons why the cluster is unhealthy. For a healthy cluster the list is empty but not nil.
func (s Status) Problems() []string { return s.ProblemReasons().Messages() }

// ProblemReasons is Problems with a code for each message.
func (s Status) ProblemReasons() state.Reasons {
	reasons := state.Reasons{}
	if s.CutOff != nil {
		reasons.Add(state.CodeNoQuorum, "%s", s.CutOff)
	} else if !s.Raft.HasQuorum {
		reasons.Add(state.CodeNoQuorum, "the Raft group has no quorum")
	}
	if s.NoPrimary != "" {
		reasons.Add(state.CodeNoPrimary, "there is no primary: %s", s.NoPrimary)
	}
	if s.Revision == 0 {
		reasons.Add(state.CodeNoSpec, "no spec has been applied yet")
	}
	if f := s.Failover; f != nil {
		reasons.Add(state.CodeFailoverInProgress, "there is no primary: a %s from node %s is in progress", f.Kind, f.OldPrimary)
	}
	if s.WritesWait != "" {
		reasons.Add(state.CodeWritesBlocked, "%s%s", writesWaitPrefix, s.WritesWait)
	}
	if s.SingleZone != "" {
		reasons.Add(state.CodeSingleZone, "%s", state.DescribeSingleZone(s.SingleZone))
	}
	if e := s.Endpoint; e != nil && e.Problem != "" {
		reasons.Add(state.CodeEndpointUnavailable, "endpoint: %s", e.Problem)
	}
	s.addNodeProblems(&reasons)
	for _, b := range s.Blocked {
		if b.Code == state.CodeSettingsRejected {
			reasons.Add(b.Code, "%s", b.Reason)
		}
	}
	for _, slot := range s.Slots {
		if slot.Problem != "" {
			reasons.Add(state.CodeSlotLost, "%s", slot.Problem)
		}
	}
	for _, problem := range s.Watch {
		reasons.Add(state.CodeSpecFileProblem, "%s", problem)
	}
	for _, problem := range s.StandbyBacklogs {
		reasons.Add(state.CodeArchiveFailing, "%s", problem)
	}
	if s.Backups != nil {
		if problem := archiveProblem(s.Backups.Archive); problem != "" {
			reasons.Add(state.CodeArchiveFailing, "WAL is not archived: %s", problem)
		}
		for _, problem := range state.DestinationProblems(s.Backups.Archive) {
			reasons.Add(state.CodeArchiveFailing, "%s", problem)
		}
		for _, problem := range s.Backups.Unusable {
			reasons.Add(state.CodeBackupUnusable, "%s", problem)
		}
		if problem := s.Backups.Rebuild; problem != nil && !problem.NoBackup {
			reasons.Add(state.CodeBackupUnusable, "%s", problem.Reason)
		}
	}
	if s.Converged || s.Window != nil || s.Upgrade != nil && s.Upgrade.RestartsWait {
		return reasons
	}
	if s.Run != 0 {
		reasons.Add(state.CodeRunInProgress, "run %d is in progress", s.Run)
	}
	if len(reasons) == 0 {
		reasons.Add(state.CodeNotConverged, "the cluster does not match its spec: see ramctrl plan")
	}
	return reasons
}

func (s Status) addNodeProblems(reasons *state.Reasons) {
	for _, n := range s.Nodes {
		waits := s.Failover != nil && n.Role == state.RoleStandby && n.State == NodeRunning
		switch {
		case n.Healthy, waits: // a standby is not at fault while there is no primary to follow
		case n.Reason != "":
			reasons.Add(state.CodeNodeUnhealthy, "node %s: %s", n.Name, n.Reason)
		default:
			reasons.Add(state.CodeNodeUnhealthy, "node %s is %s", n.Name, n.State)
		}
	}
	for _, n := range s.Nodes {
		for _, c := range n.Certificates {
			if c.Expired {
				reasons.Add(state.CodeCertificateExpired, "node %s: the certificate %s expired on %s", n.Name,
					cmp.Or(c.File, "for "+string(c.Use)), c.NotAfter.Format(time.DateTime))
			}
		}
	}
}

// archiveProblem returns why WAL is not being archived, or an empty string. Unlike state.ArchiveProblem, it reports a
// failure immediately.
func archiveProblem(a *state.ArchiveReport) string {
	if a != nil && a.Failure != "" {
		return a.Failure
	}
	return state.ArchiveProblem(a)
}

// reportedWarnings returns the warnings in the reports of the reachable nodes, each with the node's name.
func reportedWarnings(obs state.Observed) (list []string) {
	for _, name := range slices.Sorted(maps.Keys(obs.Nodes)) {
		if view := obs.Nodes[name]; view.Reachable {
			for _, warning := range view.Report.Warnings {
				list = append(list, "node "+name+": "+warning)
			}
		}
	}
	return list
}
