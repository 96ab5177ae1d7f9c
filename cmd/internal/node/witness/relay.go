package witness

import (
	"context"
	"io"
	"net"
	"sync"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/walstore"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// Relay connects the WAL receiver of the local standby to a witness. PostgreSQL connects to a Unix socket, and the ramds
// authenticate each other, so a witness needs no further port, password or certificate.
type Relay struct {
	Instance func(context.Context) (*instance.Instance, error)
	// Dial opens a stream to Service.Serve on a node. The stream is closed when ctx is done.
	Dial   func(ctx context.Context, node string) (io.ReadWriteCloser, error)
	Logger zerolog.Logger
}

// Follow relays connections until ctx is done, if the assignment fetches WAL from a witness.
func (r Relay) Follow(ctx context.Context, a state.Assignment) {
	if a.FetchesFromWitness() {
		r.serve(ctx, func(ctx context.Context, conn net.Conn) { r.relay(ctx, conn, a.Duty.Replay.FetchFrom) })
	}
}

// serve calls handle for each connection of PostgreSQL, until ctx is done and all calls have returned.
func (r Relay) serve(ctx context.Context, handle func(context.Context, net.Conn)) {
	for ctx.Err() == nil {
		r.pauseAfter(ctx, r.listen(ctx, handle))
	}
}

func (r Relay) pauseAfter(ctx context.Context, err error) {
	if ctx.Err() == nil {
		r.Logger.Warn().Err(err).Msg("could not relay WAL to PostgreSQL; retrying")
		clock.Sleep(ctx, slowRetry)
	}
}

func (r Relay) listen(ctx context.Context, handle func(context.Context, net.Conn)) error {
	inst, err := r.Instance(ctx)
	if err != nil {
		return err
	}
	listener, err := walstore.Listen(inst.SocketDir(), pgconf.RelayPort, inst.SystemUser())
	if err != nil {
		return err
	}
	var relays sync.WaitGroup
	defer relays.Wait()
	defer listener.Close()
	defer context.AfterFunc(ctx, func() { listener.Close() })()
	for {
		conn, err := listener.Accept()
		if err != nil {
			return err
		}
		relays.Go(func() { handle(ctx, conn) })
	}
}

// relay copies in both directions. PostgreSQL logs a lost connection, and connects again.
func (r Relay) relay(ctx context.Context, local net.Conn, witness string) {
	defer local.Close()
	defer context.AfterFunc(ctx, func() { local.Close() })()
	remote, err := r.Dial(ctx, witness)
	if err != nil {
		r.pauseAfter(ctx, err)
		return
	}
	var requests sync.WaitGroup
	requests.Go(func() {
		_, _ = io.Copy(remote, local)
		remote.Close()
	})
	_, _ = io.Copy(local, remote)
	local.Close()
	requests.Wait()
}
