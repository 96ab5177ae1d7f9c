package membership

import (
	"context"
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/testscripts/cluster"
)

// crashOfOnlyServer kills the postmaster of node a. A client that connects afterwards must wait for the restarted
// server instead of being refused.
func crashOfOnlyServer(t *testing.T, c *cluster.Cluster) {
	config := c.Connect("a").Config()
	postmaster := c.Postmaster("a")
	if len(socketsOf(postmaster)) == 0 {
		t.Skip("in this container root may not trace PostgreSQL, so the guard cannot copy its sockets")
	}
	c.Until("the guard has a copy of PostgreSQL's sockets", func() bool {
		server, running := cluster.ReadProcess(postmaster)
		if !running {
			t.Fatal("the postmaster has exited")
		}
		guardSockets := socketsOf(server.Parent)
		return slices.ContainsFunc(socketsOf(postmaster), func(s string) bool { return slices.Contains(guardSockets, s) })
	})
	connect := func(ctx context.Context) error {
		conn, err := pgx.ConnectConfig(ctx, config)
		if err == nil {
			conn.Close(t.Context())
		}
		return err
	}
	// Suspend ramd so that the server is not restarted: during startup, connections are briefly refused.
	ramd := c.FindProcess("a", "ramd start").PID
	if err := syscall.Kill(ramd, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = syscall.Kill(ramd, syscall.SIGCONT) }()
	began := time.Now()
	if err := syscall.Kill(postmaster, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	for range 5 {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		err := connect(ctx)
		cancel()
		if errors.Is(err, syscall.ECONNREFUSED) && time.Since(began) < 4*time.Second { // clients are held for 5 s
			t.Errorf("a new client is refused: %v", err)
		}
	}
	if err := syscall.Kill(ramd, syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	c.Until("a client is served", func() bool { return connect(t.Context()) == nil })
	if c.Postmaster("a") == postmaster {
		t.Error("the server was not restarted")
	}
	c.CheckHealthy()
}

// socketsOf returns the kernel's names of a process's open sockets.
func socketsOf(pid int) []string {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return nil
	}
	open, _ := proc.FileDescriptorTargets()
	return slices.DeleteFunc(open, func(target string) bool { return !strings.HasPrefix(target, "socket:") })
}
