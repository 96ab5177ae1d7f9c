package daemon

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
)

// proposeFileChange submits an edit of the watched spec file to the leader. A rejection is returned as an *api.Error.
// waitsFor is set if the edit is held until an operator approves it.
func (m *membership) proposeFileChange(ctx context.Context, change peer.SpecFileChange) (waitsFor string, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout) // the leader checks the spec on the hosts
	defer cancel()
	if m.leader.Leads() {
		return m.applyFileChange(ctx, change)
	}
	to, ok := m.link.ramd()
	if !ok {
		return "", api.Errorf(http.StatusServiceUnavailable, "%s", errNoLeader)
	}
	ctx, stop := m.link.whileLeader(ctx, to.Name)
	defer stop()
	err = m.client.CallNode(ctx, to, peer.PathSpecFile, change, &waitsFor)
	return waitsFor, err
}

// applyFileChange handles an edit of a watched spec file on the leader. It is equivalent to ramctrl apply, so it is
// audited too.
func (m *membership) applyFileChange(ctx context.Context, change peer.SpecFileChange) (waitsFor string, err error) {
	if err := m.mayChangeSpec(ctx, change.Node); err != nil {
		m.auditFileChange(ctx, change, "", err)
		return "", err
	}
	waitsFor, err = m.operator.SpecFile.ApplyFileChange(ctx, change)
	m.auditFileChange(ctx, change, waitsFor, err)
	return waitsFor, err
}

// mayChangeSpec returns an error if a node does not watch a spec file.
func (m *membership) mayChangeSpec(ctx context.Context, node string) error {
	if err := checkSender(ctx, node); err != nil {
		return err
	}
	view := m.leader.Observed().Nodes[node]
	switch {
	case !view.Reported:
		// This leader has no report that shows whether the node watches a file. The node retries.
		return peer.ErrStarting
	case !view.Report.WatchesSpec:
		return api.Errorf(http.StatusForbidden, "ramd on node %s was started without --watch: it cannot change the spec", node)
	}
	return nil
}

// auditFileChange writes the outcome of an edit to the audit log. It omits repeated rejections for the same reason,
// because a node resends the edit every ten seconds.
func (m *membership) auditFileChange(ctx context.Context, change peer.SpecFileChange, waitsFor string, err error) {
	entry := api.AuditEntry{
		Who: "watch on " + change.Node, Remote: cmp.Or(peer.CallerOf(ctx).Addr, ramdIn(m.start.Node).Addr),
		Method: http.MethodPost, Path: peer.PathSpecFile, Action: "Apply the spec file that a node watches.",
		Status: api.HTTPStatus(err), Result: waitsFor,
	}
	if err != nil {
		entry.Result = err.Error()
	}
	if entry.Status == http.StatusServiceUnavailable {
		return // nothing was decided; the node retries
	}
	outcome := entry
	outcome.Remote = "" // each connection has another port
	if before, _ := m.auditedChange.Swap(change.Node, outcome); before == outcome && err != nil {
		return
	}
	entry.At = time.Now().UTC()
	m.audit.Audit(entry)
}
