package ramd

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/ramhq/ram/cmd/internal/ramd/daemon"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// show prints the state of this node, the possible losses and the planned changes.
func (r *recovery) show(out io.Writer) {
	fmt.Fprintf(out, "Node %s of cluster %s, in %s.\n\nLast known state:\n", r.oldGroup.Self.Name, r.oldGroup.Cluster, r.dataDir)
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, line := range [][2]string{
		{"raft members", r.describeMembers()},
		{"raft log", r.describeLog()},
		{"spec", describeSpec(r.record)},
		{"primary", describePrimary(r.record, r.oldGroup.Self.Name)},
		{"commits", describeSync(r.record)},
		{"latest event", latestEvent(r.record)},
	} {
		fmt.Fprintf(w, "  %s\t%s\n", line[0], line[1])
	}
	_ = w.Flush()
	fmt.Fprintln(out, "This node has no information about later changes.")
	section(out, "What may be lost:", r.losses())
	section(out, "What must never happen:", r.dangers())
	section(out, "What will be done:", r.effects())
}

func section(out io.Writer, title string, items []string) {
	fmt.Fprintf(out, "\n%s\n", title)
	for _, item := range items {
		fmt.Fprintf(out, "  - %s\n", strings.ReplaceAll(item, "\n", "\n    "))
	}
}

func (r *recovery) describeMembers() string {
	names := make([]string, 0, len(r.oldGroup.Members))
	for _, m := range r.oldGroup.Members {
		text := m.Name
		if !m.Voter {
			text += " (non-voter)"
		}
		if m.ID() == r.oldGroup.Self.ID() {
			text += " (this node)"
		}
		names = append(names, text)
	}
	return strings.Join(names, ", ")
}

// describeLog describes how recent the Raft log is. The age depends on the clocks of this host and of the leader that
// wrote the log.
func (r *recovery) describeLog() string {
	text := fmt.Sprintf("to entry %d of Raft term %d", r.oldGroup.Last, r.oldGroup.LastTerm)
	if !r.oldGroup.Written.IsZero() {
		text += fmt.Sprintf(", written %s, %s ago", r.oldGroup.Written.Format(time.RFC3339),
			spec.Duration(r.started.Sub(r.oldGroup.Written).Round(time.Second)))
	}
	if n := r.oldGroup.Last - r.oldGroup.Committed; n > 0 {
		text += fmt.Sprintf("; the last %d entries may not have been committed, and are kept", n)
	}
	return text
}

func describeSpec(rec *state.Record) string {
	if rec.Spec == nil {
		return "none has been applied yet"
	}
	return fmt.Sprintf("revision %d, nodes %s", rec.Revision, daemon.NodeNames(rec.Spec))
}

func describePrimary(rec *state.Record, self string) string {
	switch {
	case rec.Failover != nil:
		return fmt.Sprintf("none: a failover from %s is in progress (term %d)", rec.Failover.OldPrimary, rec.Term)
	case rec.Primary == "":
		return "none yet"
	case rec.Primary == self:
		return fmt.Sprintf("this node, of term %d", rec.Term)
	}
	return fmt.Sprintf("%s, of term %d", rec.Primary, rec.Term)
}

// describeSync describes the standbys that a commit waits for.
func describeSync(rec *state.Record) string {
	var sets []string
	for _, s := range rec.Sync.All() {
		if s.K > 0 {
			sets = append(sets, state.DescribeStandbys(s))
		}
	}
	if len(sets) == 0 {
		return "wait for no standby"
	}
	return "wait for " + strings.Join(sets, " and ")
}

func latestEvent(rec *state.Record) string {
	if len(rec.Events) == 0 {
		return "none"
	}
	e := rec.Events[len(rec.Events)-1]
	return fmt.Sprintf("%s: %s", e.At.Format(time.RFC3339), e.Message)
}

// losses lists the state that the new Raft group may lack.
func (r *recovery) losses() []string {
	list := []string{"All changes that the lost nodes made after the end of this log: applied specs, pauses, members,\n" +
		"and which node is the primary."}
	rec, self := r.record, r.oldGroup.Self.Name
	switch {
	case rec.SystemID == 0:
		return append(list, "No PostgreSQL data: according to this node's state, it was not set up yet.")
	case r.witness():
		list = append(list, "All PostgreSQL data, unless another node that holds it returns: this node is a witness and has none.")
	case rec.Primary == self:
		list = append(list, "Acknowledged writes, if the lost nodes promoted another node in a later term: this node\n"+
			"cannot detect that, and remains the primary with its current data.")
	default:
		last := rec.Primary
		if rec.Failover != nil {
			last = rec.Failover.OldPrimary
		}
		list = append(list, fmt.Sprintf("Acknowledged writes that were on %s, "+
			"or on a primary of a later term that this node does not know of,\n"+
			"and not on this node. Nothing here shows whether there are any.", cmp.Or(last, "the primary")))
	}
	return list
}

func (r *recovery) witness() bool {
	if r.record.Spec == nil {
		return false
	}
	n, ok := r.record.Spec.Node(r.oldGroup.Self.Name)
	return ok && !n.HasData()
}

func (r *recovery) dangers() []string {
	lost := namesOf(r.oldGroup.Others())
	return []string{
		fmt.Sprintf("%s started again with the old raft directory. A majority of the old members would continue the old cluster with\n"+
			"its own primary, and then two clusters accept writes. Nothing on this node can prevent that.", lost),
		"Before ramd is started again on such a node, move raft and identity.json out of its data directory. It then joins as a\n" +
			"new member, and its PostgreSQL is rewound or re-cloned.",
	}
}

func namesOf(members []raftstore.Member) string {
	names := make([]string, len(members))
	for i, m := range members {
		names[i] = m.Name
	}
	if len(names) == 0 {
		return "Another node"
	}
	return strings.Join(names, " or ")
}

func (r *recovery) effects() []string {
	list := []string{
		"This node becomes a new member and the only voter, with a new cluster ID and a new peer token: members of the\n" +
			"old group can neither vote here nor confirm a lease, and their messages are rejected.",
		fmt.Sprintf("The old Raft directory is kept as %s.lost-N. The spec stays as it is.", r.dataDir+"/raft"),
	}
	return append(list, r.effectOnPrimary())
}

// effectOnPrimary describes which node will be the primary.
func (r *recovery) effectOnPrimary() string {
	rec := r.record
	switch {
	case rec.SystemID == 0:
		// PostgreSQL has not been initialized.
		return "There is no primary, and none is chosen."
	case rec.Pause != nil:
		return "The cluster stays paused. After ramctrl resume it chooses a primary."
	case rec.Primary != r.oldGroup.Self.Name && rec.Releasing():
		return "No failover begins, because ram is releasing the servers. ramctrl status shows how to obtain a primary."
	case rec.Primary != r.oldGroup.Self.Name && rec.LockedBy(state.LockPrimary) != nil:
		// An operation such as a restore forbids a failover in its current phase.
		return fmt.Sprintf("No failover begins, because %s is in progress. It continues when node %s returns.\n"+
			"A restore can be canceled or, once committed, be replaced by one on another node, with ramctrl backup restore --node.",
			rec.LockedBy(state.LockPrimary).Title(), rec.Primary)
	case !beginsFailover(rec, r.oldGroup.Self.Name, r.acceptLoss):
		return "This node stays the primary. If its PostgreSQL has stopped, it is started when the standbys have rejoined.\n" +
			"To start it without them, run ramctrl failover --accept-data-loss."
	case r.acceptLoss:
		return "A failover begins. This node may become the primary, even if it lacks writes (--accept-data-loss), after the\n" +
			"lease of the old primary has expired. While a standby confirms its commits, " +
			"PostgreSQL keeps running there, and there would\n" +
			"be two primaries: stop it, or power off that host, before you continue."
	case rec.Spec != nil && rec.Spec.Replication.Mode == spec.ModeQuorum:
		return "A failover begins. This node becomes the primary when enough other nodes have confirmed that they stopped replicating\n" +
			"from the old primary, so that no acknowledged write is lost. If they never will, " +
			"run ramctrl failover --accept-data-loss."
	}
	return "A failover begins. This node becomes the primary if it lacks at most max_lag of WAL; otherwise run\n" +
		"ramctrl failover --accept-data-loss."
}

// recoveryResult is a recovery whose new group has been activated.
type recoveryResult struct {
	*recovery
	id                          string
	oldRaftDir, oldIdentityFile string
}

func (r recoveryResult) show(out io.Writer) {
	fmt.Fprintf(out, "\nNode %s is the only voter of cluster %s now, as the new member %s.\nKept: %s\n      %s\n",
		r.self.Name, r.oldGroup.Cluster, r.id, r.oldRaftDir, r.oldIdentityFile)
	next := []string{
		"Run ramd start as usual. ramctrl status shows what is still missing.",
		"Copy admin.token again to where you run ramctrl: it names the new cluster.",
		"On each other host that still exists, empty ramd's data directory (or, to keep PostgreSQL's data, only move raft and\n" +
			"identity.json out of it), and run ramd start.",
		"Remove the nodes that will not return from the spec, and run ramctrl apply --allow-destroy.",
	}
	if r.record.Spec != nil && len(r.record.Spec.Repositories) > 0 {
		next = append(next, "Run ramctrl backup claim. Until then no WAL is archived and no backup is stored, "+
			"because the repository belongs to the lost cluster.")
	}
	section(out, "Next:", next)
}
