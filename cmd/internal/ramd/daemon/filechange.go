package daemon

import (
	"cmp"
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/server/httpapi"
	"github.com/ramhq/ram/spec"
)

// fileChanges carries the edits of watched spec files to the leader, and applies them there.
type fileChanges struct {
	node   spec.Node
	leader *leading
	link   *leaderLink
	client peer.Client
	audit  httpapi.Auditor
	// apply applies an edit on the leader.
	apply func(context.Context, peer.SpecFileChange) (waitsFor string, err error)

	// audited maps each node to the latest audit log entry about its watched spec file.
	audited sync.Map
}

// proposeFileChange submits an edit of the watched spec file to the leader. A rejection is returned as an *api.Error.
// waitsFor is set if the edit is held until an operator approves it.
func (f *fileChanges) proposeFileChange(ctx context.Context, change peer.SpecFileChange) (waitsFor string, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout) // the leader checks the spec on the hosts
	defer cancel()
	if f.leader.Leads() {
		return f.applyFileChange(ctx, change)
	}
	to, ok := f.link.ramd()
	if !ok {
		return "", api.Errorf(http.StatusServiceUnavailable, "%s", errNoLeader)
	}
	ctx, stop := f.link.whileLeader(ctx, to.Name)
	defer stop()
	err = f.client.CallNode(ctx, to, peer.PathSpecFile, change, &waitsFor)
	return waitsFor, err
}

// applyFileChange handles an edit of a watched spec file on the leader. It is equivalent to ramctrl apply, so it is
// audited too.
func (f *fileChanges) applyFileChange(ctx context.Context, change peer.SpecFileChange) (waitsFor string, err error) {
	if err := f.mayChangeSpec(ctx, change.Node); err != nil {
		f.auditFileChange(ctx, change, "", err)
		return "", err
	}
	waitsFor, err = f.apply(ctx, change)
	f.auditFileChange(ctx, change, waitsFor, err)
	return waitsFor, err
}

// mayChangeSpec returns an error unless the edit comes from the node that it names, and that node's latest report shows
// that its ramd watches a spec file (--watch).
func (f *fileChanges) mayChangeSpec(ctx context.Context, node string) error {
	if err := checkSender(ctx, node); err != nil {
		return err
	}
	view := f.leader.Observed().Nodes[node]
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
func (f *fileChanges) auditFileChange(ctx context.Context, change peer.SpecFileChange, waitsFor string, err error) {
	entry := api.AuditEntry{
		Who: "watch on " + change.Node, Remote: cmp.Or(peer.CallerOf(ctx).Addr, ramdIn(f.node).Addr),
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
	if before, _ := f.audited.Swap(change.Node, outcome); before == outcome && err != nil {
		return
	}
	entry.At = time.Now().UTC()
	f.audit.Audit(entry)
}
