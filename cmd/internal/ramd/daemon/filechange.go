package daemon

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
)

// proposeFileChange hands an edit of the watched spec file to the leader. Errors have the same form
// whether this ramd leads or another.
func (m *membership) proposeFileChange(ctx context.Context, change peer.SpecFileChange) (waitsFor string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if m.leader.Leads() {
		waitsFor, err = m.applyFileChange(ctx, change)
		var refusal *api.Error
		if errors.As(err, &refusal) {
			err = &peer.StatusError{Status: refusal.Status, Message: refusal.Message}
		}
		return waitsFor, err
	}
	to, ok := m.link.ramd()
	if !ok {
		return "", &peer.StatusError{Status: http.StatusServiceUnavailable, Message: errNoLeader.Error()}
	}
	err = m.client.CallNode(ctx, to, peer.PathSpecFile, change, &waitsFor)
	return waitsFor, err
}

// applyFileChange is the leader's answer to an edit of the spec file that a node watches. It can do what
// ramctrl apply can, so it is written to the audit log too.
func (m *membership) applyFileChange(ctx context.Context, change peer.SpecFileChange) (waitsFor string, err error) {
	if err = m.mayChangeSpec(ctx, change.Node); err == nil {
		waitsFor, err = m.operator.ApplyFileChange(ctx, change)
	}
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
		return peer.ErrStarting
	case !view.Report.WatchesSpec:
		return api.Errorf(http.StatusForbidden, "ramd on node %s was started without --watch: it cannot change the spec", node)
	}
	return nil
}

// auditFileChange writes what has become of an edit to the audit log. An edit that is refused again for the same
// reason is not written again: a node sends it every ten seconds.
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
		return // nothing was decided: the node asks again
	}
	if before, _ := m.auditedChange.Swap(change.Node, entry); before == entry && err != nil {
		return
	}
	entry.At = time.Now().UTC()
	m.audit.Audit(entry)
}
