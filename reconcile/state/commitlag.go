package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// CommitLag is how far a standby trails the position up to which the primary acknowledges commits. If commits came to
// depend on that standby, they would wait until it had closed the gap. Standbys that all trail a busy primary alike
// have no CommitLag, because none of them is a worse choice than another. The zero value means no gap.
type CommitLag struct {
	// Bytes is the size of the gap. It is zero unless the standby is connected to the primary itself.
	Bytes pg.Bytes `json:"bytes,omitempty"`
	// Age is how much older the standby's oldest unconfirmed WAL is than the oldest WAL for which commits wait.
	Age time.Duration `json:"age_ns,omitempty"`
}

const (
	// maxCommitLagAge exceeds the time by which the reports of two nodes may differ.
	maxCommitLagAge = 3 * time.Second
	// maxCommitLagBytes detects a burst of WAL before it has that age.
	maxCommitLagBytes = 16 * pg.MB
)

// Excessive reports whether commits must not be made to depend on the standby.
func (l CommitLag) Excessive() bool { return l.Age > maxCommitLagAge || l.Bytes > maxCommitLagBytes }

// String returns the gap as in "30 MB and 12s".
func (l CommitLag) String() string {
	age := spec.Duration(l.Age.Round(time.Second))
	switch {
	case l.Bytes == 0:
		return age.String()
	case age == 0:
		return l.Bytes.Human()
	}
	return fmt.Sprintf("%s and %s", l.Bytes.Human(), age)
}

// Lags reports whether a node receives WAL, but has an excessive CommitLag. The state "streaming" of a WAL sender does
// not show this: a sender never returns to "catchup".
func (o Observed) Lags(rec *Record, node string) bool {
	return o.Nodes[node].CommitLag.Excessive() && o.ReceivesWAL(rec, node)
}

// AwaitedLaggard returns a member of a sync set that lags, and for which commits under that set would wait. The members
// named in without do not count. The result is empty if enough members keep up, or if none lags.
func (o Observed) AwaitedLaggard(rec *Record, set SyncSet, without ...string) string {
	laggard := ""
	keepingUp := 0
	for _, name := range set.Members {
		switch {
		case slices.Contains(without, name), rec.ReplicationSuspended(name):
		case o.Lags(rec, name):
			laggard = cmp.Or(laggard, name)
		case o.ReceivesWAL(rec, name):
			keepingUp++
		}
	}
	if keepingUp >= set.K {
		return ""
	}
	return laggard
}

// LaggardWithout returns the lagging standby for which commits would begin to wait if a node stopped, or an empty
// string.
func (o Observed) LaggardWithout(rec *Record, node string) string {
	set := rec.Sync.Target()
	confirms := slices.Contains(set.Members, node) && o.ReceivesWAL(rec, node)
	if !confirms {
		return ""
	}
	return o.AwaitedLaggard(rec, set, node)
}

// StandbyToCatchUp describes the condition for which a step waits while commits would depend on a lagging standby.
func StandbyToCatchUp(node string) string {
	return "standby " + node + " to catch up and confirm commits"
}

// addCommitLags sets NodeView.CommitLag as of the latest report of a primary that accepts writes.
func (rs *Reports) addCommitLags(rec *Record, primary *nodeReports, views map[string]NodeView) {
	confirmed := confirmedPositions(rec, primary.latest.Server)
	acknowledged := acknowledgedPosition(rec.Sync.Target(), confirmed, primary.latest.Server.LSN)
	// rs.written records when the primary reached each position, and so gives the age of the WAL after one.
	commitsWaitFor := rs.written.ageAfter(acknowledged, primary.at)
	for name, v := range views {
		// A cascaded standby has only its own report, which is from another moment. Its gap in bytes would grow with the
		// rate of WAL.
		direct := confirmed[pg.ApplicationName(name)]
		position := cmp.Or(direct, v.Report.Server.LSN)
		// A node has no lag if its position is unknown, or if it has all acknowledged WAL.
		if position == 0 || position >= acknowledged {
			continue
		}
		v.CommitLag.Age = rs.written.ageAfter(position, primary.at) - commitsWaitFor
		if direct != 0 {
			v.CommitLag.Bytes = direct.Behind(acknowledged)
		}
		views[name] = v
	}
}

// confirmedPositions returns, by application name, the position up to which each standby has confirmed commits.
func confirmedPositions(rec *Record, primary pg.Server) map[string]pg.LSN {
	awaitsReplay := strings.EqualFold(rec.Assignments[rec.Primary].Settings["synchronous_commit"], "remote_apply")
	positions := make(map[string]pg.LSN, len(primary.Senders))
	for _, s := range primary.Senders {
		position := s.FlushLSN
		if awaitsReplay && s.SyncState != "async" { // a delayed standby is never synchronous
			position = s.ReplayLSN
		}
		// The sender of a broken connection may outlast the start of the next one.
		positions[s.Application] = max(positions[s.Application], position)
	}
	return positions
}

// acknowledgedPosition returns the position that enough members of a sync set have confirmed, or zero if too few are
// connected. end is the end of the primary's WAL.
func acknowledgedPosition(set SyncSet, confirmed map[string]pg.LSN, end pg.LSN) pg.LSN {
	switch {
	case set.K == 0:
		return end
	case set.K > len(set.Members):
		return 0
	}
	positions := make([]pg.LSN, len(set.Members))
	for i, name := range set.Members {
		positions[i] = confirmed[pg.ApplicationName(name)]
	}
	slices.Sort(positions)
	return positions[len(positions)-set.K]
}
