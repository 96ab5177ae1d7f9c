package pooler

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/ramhq/ram/cmd/internal/routing/pooler/pgbouncer"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// service is ramd's handle for one PgBouncer and its supervisor process.
type service struct {
	cfg   Config
	reads bool // whether it serves read_port
	// dir is for the sockets and files of the process.
	dir, logFile string
	logged       string    // the most recently logged problem; only Node.keep uses it
	sampledAt    time.Time // of the latest periodic sample of the clients; only Node.keep uses it

	// report is the state of PgBouncer, or nil if the spec does not enable it.
	report atomic.Pointer[state.PoolerReport]
	// settings are the latest that were sent to the supervisor, or nil.
	settings atomic.Pointer[pgbouncer.Settings]
}

// wanted reports whether the spec enables this service.
func (s *service) wanted(p *spec.Pooler) bool {
	if p == nil {
		return false
	}
	if s.reads {
		return p.ReadPort != 0 && p.Hook == nil
	}
	return true
}

// recordStatus stores the status for the next report, and logs a new problem.
func (s *service) recordStatus(rec *state.Record, status pgbouncer.Status, err error) {
	p := rec.Spec.Pooler
	report := state.PoolerReport{
		Problem: status.Problem, Port: p.Port, Version: status.Version, Server: status.Server, Held: status.Held,
		Clients: status.Clients, Waiting: status.Waiting, LongestWait: status.LongestWait, Connections: status.Connections,
		Revision: rec.Revision,
	}
	if s.reads {
		report.Port = p.ReadPort
	}
	if err != nil {
		report.Problem = err.Error()
	}
	if report.Problem != "" && report.Problem != state.PoolerStarting && report.Problem != s.logged {
		s.cfg.Logger.Warn().Str("reason", report.Problem).Bool("read_port", s.reads).Msg("the pooler of this node is unhealthy")
	}
	s.logged = report.Problem
	var version error
	if status.Ignored != "" {
		version = errors.New(status.Ignored)
	}
	s.warnOfVersion(version)
	s.warnOfRejection(status.Rejection)
	s.report.Store(&report)
}

// warnOfRejection opens the warning about clients whose logins PostgreSQL rejects with a message. An empty message
// resolves it.
func (s *service) warnOfRejection(message string) {
	var err error
	if message != "" {
		err = errors.New(message)
	}
	port := "port"
	if s.reads {
		port = "read_port"
	}
	s.cfg.Warnings.Update(s.cfg.Logger, err, "clients of pooler."+port+" wait because PostgreSQL rejects their logins",
		"restore their access, or stop these clients")
}

// warnOfVersion opens or resolves the warning about a supervisor of another version.
func (s *service) warnOfVersion(err error) {
	s.cfg.Warnings.Update(s.cfg.Logger, err, "ramd and the pooler supervisor in "+s.dir+" have different versions",
		"send the supervisor SIGTERM, which disconnects its clients, and ramd starts a new one")
}

// keepRunning starts the process if necessary, and sends it the settings.
func (s *service) keepRunning(ctx context.Context, settings pgbouncer.Settings, as sysuser.User) (pgbouncer.Status, error) {
	resp, err := (pgbouncer.Client{Dir: s.dir}).Apply(ctx, settings)
	switch hook := settings.Hook != nil; {
	case err == nil && resp.Status.Hook != hook:
		return pgbouncer.Status{Problem: state.PoolerStarting}, s.stop(ctx) // the next call starts the right kind of process
	case err == nil && (hook || resp.Status.Version != ""):
		return resp.Status, nil
	}
	notRunning := isNotRunning(err)
	if err != nil && !notRunning {
		return pgbouncer.Status{}, err
	}
	// The supervisor or its PgBouncer does not run. Another program on the port may be the cause.
	port := settings.Config.Pooler.Port
	pid, holder := instance.PortHolder(s.cfg.Resolver.Address(settings.Config.Host), port)
	isOwn := pid != 0 && pid == resp.Status.PID // the process that this node has just started
	if holder != "" && !isOwn && settings.Hook == nil {
		return pgbouncer.Status{}, fmt.Errorf("port %d is taken by %s: stop that, or choose another port in the "+
			"pooler block (Debian's package starts its own PgBouncer; to stop it: "+
			"systemctl disable --now pgbouncer)", port, holder)
	}
	if !notRunning {
		// The supervisor runs, and restarts PgBouncer by itself.
		return resp.Status, nil
	}
	if err := s.spawn(ctx, settings, as); err != nil {
		return pgbouncer.Status{}, err
	}
	return pgbouncer.Status{Problem: state.PoolerStarting}, nil
}

// spawn starts the process in its own session, so that it outlives ramd.
func (s *service) spawn(ctx context.Context, settings pgbouncer.Settings, as sysuser.User) error {
	input, err := json.Marshal(settings)
	if err != nil {
		return err
	}
	if err := as.WithRoot().MakeDir(s.dir); err != nil {
		return err
	}
	logs, err := os.OpenFile(s.logFile, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer logs.Close()
	out, outWriter, err := os.Pipe()
	if err != nil {
		return err
	}
	defer out.Close()
	role := "write"
	if s.reads {
		role = "read"
	}
	cmd := exec.Command(s.cfg.Command[0], append(slices.Clone(s.cfg.Command[1:]), role)...)
	cmd.Dir, cmd.Env = "/", []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C"}
	cmd.Stdin = bytes.NewReader(input)
	cmd.Stdout = outWriter
	cmd.Stderr = logs
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Credential: as.Credential()}
	err = cmd.Start()
	outWriter.Close()
	if err != nil {
		return err
	}
	go func() { _ = cmd.Wait() }() // reaps the process if it exits before ramd
	defer context.AfterFunc(ctx, func() { _ = out.SetReadDeadline(time.Unix(1, 0)) })()
	var resp pgbouncer.Response
	if err := json.NewDecoder(io.LimitReader(out, pgbouncer.MaxResponse)).Decode(&resp); err != nil {
		_ = cmd.Process.Kill() // ramd may be about to exit, and cannot send a stop request yet
		return fmt.Errorf("the pooler exited without a response; see %s", logs.Name())
	}
	if resp.Error != "" {
		return errors.New(resp.Error)
	}
	return nil
}

// stop stops PgBouncer and its supervisor.
func (s *service) stop(ctx context.Context) error {
	s.warnOfVersion(nil)
	_, err := (pgbouncer.Client{Dir: s.dir}).Stop(ctx)
	// A supervisor that is already exiting closes the connection, possibly without reading the request.
	closed := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
	if isNotRunning(err) || closed {
		return nil
	}
	return err
}

// isNotRunning reports whether the error of a request shows that no process listens on the socket.
func isNotRunning(err error) bool {
	failed, isNetwork := errors.AsType[*net.OpError](err)
	if !isNetwork || failed.Op != "dial" {
		return false
	}
	// The context may have ended before the attempt, or the backlog of a stalled supervisor may be full.
	isInconclusive := failed.Timeout() || errors.Is(err, context.Canceled)
	return !isInconclusive
}

// hold pauses the clients. See Node.Hold.
func (s *service) hold(ctx context.Context, p *spec.Pooler) ([]pooling.OpenTransaction, error) {
	limit := p.HoldTimeout.Std()
	ctx, cancel := context.WithTimeout(ctx, limit+requestTimeout)
	defer cancel()
	resp, err := (pgbouncer.Client{Dir: s.dir}).Hold(ctx, limit)
	if err != nil {
		return nil, err
	}
	notRunning := resp.Status.Problem != "" && !resp.Status.Hook
	// In session mode, clients keep their server connections, so the change does not wait for them.
	if resp.Idle || notRunning || p.Mode != spec.PoolTransactions {
		return nil, nil
	}
	if p.HoldTimeoutAction != spec.HoldFail {
		s.cfg.Logger.Warn().Dur("waited", limit).
			Msg("starting a planned change of the primary although transactions are open; they will be aborted")
	}
	// An empty result would mean that all transactions have finished.
	if len(resp.Open) == 0 {
		resp.Open = make([]pooling.OpenTransaction, 1) // a placeholder without details
	}
	for i := range resp.Open {
		resp.Open[i].Pooler = s.cfg.Node
	}
	return resp.Open, nil
}
