package daemon

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/singleflight"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance"
)

// checkpointPoll is how long one call waits for the checkpoints, which can outlast the timeout of any call. It does
// not divide control.StopTimeout, so that a stall is not detected just between two calls.
const checkpointPoll = 14 * time.Second

// checkpointer runs the checkpoints that precede a planned stop of the primary.
type checkpointer struct {
	log zerolog.Logger
	// checkpoint prepares the server of this node for a shutdown.
	checkpoint func(context.Context) error
	awaitOn    peer.Func[struct{}, checkpointResponse]
	running    singleflight.Group
}

// checkpointResponse is the response of checkpointer.await.
type checkpointResponse struct {
	// Running is set if the call must be repeated.
	Running bool `json:"running,omitempty"`
	// Failure is the text of an instance.ErrCheckpoint.
	Failure string `json:"failure,omitempty"`
}

func newCheckpointer(calls peer.Router, checkpoint func(context.Context) error, log zerolog.Logger) *checkpointer {
	c := &checkpointer{log: log, checkpoint: checkpoint}
	c.awaitOn = peer.Register(calls, "checkpoint", c.await)
	return c
}

// prepareShutdown implements leader.Config.PrepareShutdown. It has the primary perform checkpoints, and waits for them,
// so that the shutdown checkpoint is short. It returns an error, which prevents the planned stop, only if a checkpoint
// has failed or stalled. If the call fails for another reason, the stop proceeds without the checkpoints.
func (c *checkpointer) prepareShutdown(ctx context.Context, primary string) error {
	// running is set if the previous call has reported a checkpoint in progress. One failed call is then retried.
	running := false
	for {
		response, err := c.awaitOn(ctx, primary, struct{}{})
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && running:
			// The checkpoint continues without the call, and the shutdown would have to wait for it.
			clock.Sleep(ctx, reportInterval)
		case err != nil:
			// A server that rejects ramd's sessions can still shut down cleanly, and may need the change for that reason.
			c.log.Warn().Err(err).Str("primary", primary).
				Msg("could not checkpoint the primary before a planned change; writes may pause for longer")
			// If the server has exited, give the leader time to notice, so that clients are not held for a failed primary.
			clock.Sleep(ctx, reportInterval)
			return nil
		case response.Failure != "":
			return fmt.Errorf("node %s would not shut down cleanly, because %s; check its disks and its log",
				primary, response.Failure)
		case !response.Running:
			return nil
		}
		running = response.Running
	}
}

// await starts the checkpoints of this node's server unless they are running, and waits for up to checkpointPoll.
func (c *checkpointer) await(ctx context.Context, _ struct{}) (checkpointResponse, error) {
	// The checkpoints outlive this call, and the caller's next call waits for the same ones.
	ended := c.running.DoChan("", func() (any, error) { return nil, c.checkpoint(context.WithoutCancel(ctx)) })
	select {
	case result := <-ended:
		if errors.Is(result.Err, instance.ErrCheckpoint) {
			return checkpointResponse{Failure: result.Err.Error()}, nil
		}
		return checkpointResponse{}, result.Err
	case <-time.After(checkpointPoll):
		return checkpointResponse{Running: true}, nil
	case <-ctx.Done():
		return checkpointResponse{}, ctx.Err()
	}
}
