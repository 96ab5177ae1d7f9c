package daemon

import (
	"context"
	"time"
)

// removeKeptTimeout is how long a request waits for a node to delete retained files. The deletion continues in the
// background afterwards.
const removeKeptTimeout = 15 * time.Second

// removeKept handles operator.Calls.RemoveKept. It deletes files that ram has set aside, such as an old data directory.
// done is false if the deletion is still in progress.
func (m *membership) removeKept(ctx context.Context, paths []string) (done bool, err error) {
	// A witness has no such files.
	if m.host == nil {
		return true, nil
	}
	ended := make(chan error, 1)
	go func() {
		err := m.host.RemoveKept(context.WithoutCancel(ctx), paths)
		if err != nil {
			m.log.Warn().Err(err).Msg("could not delete retained files")
		}
		ended <- err
	}()
	select {
	case err := <-ended:
		return true, err
	case <-time.After(removeKeptTimeout):
		return false, nil
	}
}
