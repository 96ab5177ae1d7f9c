package pooler

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/routing/pooler/pgbouncer"
)

func TestATimeoutDoesNotShowThatTheSupervisorHasExited(t *testing.T) {
	t.Chdir(t.TempDir()) // the path of a socket must be short
	supervisor := pgbouncer.Client{Dir: "."}
	if _, err := supervisor.Status(t.Context()); !isNotRunning(err) {
		t.Errorf("without a socket, the supervisor may be running: %v", err)
	}
	listener, err := net.Listen("unix", pgbouncer.SocketPath(supervisor.Dir))
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	expired, cancel := context.WithDeadline(t.Context(), time.Unix(1, 0))
	defer cancel()
	if _, err := supervisor.Status(expired); isNotRunning(err) {
		t.Errorf("a supervisor that listens counts as not running: %v", err)
	}
}
