package daemon

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/reconcile/state"
)

// dumps implements operator.Dumps by calling the node that has the dump.
type dumps struct{ m *membership }

// dumpTimeout limits the transfer of one chunk of a dump between members.
const dumpTimeout = 45 * time.Second

// Read implements operator.Dumps.
func (d dumps) Read(ctx context.Context, node string, r api.DumpRequest) (chunk api.DumpChunk, err error) {
	if node == d.m.start.Node.Name {
		return d.readLocal(ctx, r)
	}
	err = d.call(ctx, node, peer.PathReadDump, r, &chunk)
	return chunk, err
}

// Delete implements operator.Dumps.
func (d dumps) Delete(ctx context.Context, node string, job uint64) error {
	if node == d.m.start.Node.Name {
		_, err := d.deleteLocal(ctx, job)
		return err
	}
	return d.call(ctx, node, peer.PathDeleteDump, job, nil)
}

func (d dumps) call(ctx context.Context, node, path string, in, out any) error {
	ctx, cancel := context.WithTimeout(ctx, dumpTimeout)
	defer cancel()
	if err := d.m.client.CallNode(ctx, ramdOf(d.m.store.Record().Members[node]), path, in, out); err != nil {
		return api.Errorf(http.StatusConflict, "node %s: %s", node, err)
	}
	return nil
}

// readLocal handles PathReadDump.
func (d dumps) readLocal(ctx context.Context, r api.DumpRequest) (chunk api.DumpChunk, err error) {
	if err = fs.ErrNotExist; d.m.host != nil {
		chunk.Content, err = d.m.host.Scratch.ReadDump(ctx, r.Job, r.Offset, api.MaxDumpChunk)
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = api.Errorf(http.StatusNotFound, "the dump of job %d was deleted, after its download or after %.0f hours: "+
			"run ramctrl backup extract again", r.Job, state.DumpLifetime.Hours())
	}
	return chunk, err
}

// deleteLocal handles PathDeleteDump.
func (d dumps) deleteLocal(ctx context.Context, job uint64) (struct{}, error) {
	if d.m.host == nil {
		return struct{}{}, nil
	}
	return struct{}{}, d.m.host.Scratch.DeleteDump(ctx, job)
}
