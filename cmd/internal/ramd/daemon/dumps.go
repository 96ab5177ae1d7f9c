package daemon

import (
	"context"
	"errors"
	"io/fs"
	"net/http"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/state"
)

// readDump handles operator.Calls.ReadDump. It returns one chunk of the dump that an extraction has written. A witness,
// which has no host, has no dumps.
func (m *membership) readDump(ctx context.Context, r api.DumpRequest) (chunk api.DumpChunk, err error) {
	if err = fs.ErrNotExist; m.host != nil {
		chunk.Content, err = m.host.Scratch.ReadDump(ctx, r.Operation, r.Offset, api.MaxDumpChunk)
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = api.Errorf(http.StatusNotFound, "the dump of operation %d was deleted, after its download or after %.0f hours: "+
			"run ramctrl backup extract again", r.Operation, state.DumpLifetime.Hours())
	}
	return chunk, err
}

// deleteDump handles operator.Calls.DeleteDump.
func (m *membership) deleteDump(ctx context.Context, job uint64) (struct{}, error) {
	if m.host == nil {
		return struct{}{}, nil
	}
	return struct{}{}, m.host.Scratch.DeleteDump(ctx, job)
}
