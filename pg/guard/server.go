package guard

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// server is the postmaster with all its descendants.
//
// Invariant: a signal is sent only while mu is held and pid is not zero. pid is set to zero, also under mu, before the
// kernel can reuse the process ID. No unrelated process is therefore ever signaled.
type server struct {
	// postmasterGone is closed when the postmaster has been reaped, and gone when all server processes have exited.
	postmasterGone, gone chan struct{}
	// sendSignal is syscall.Kill, except in tests.
	sendSignal func(pid int, sig syscall.Signal) error

	mu       sync.Mutex
	pid      int // zero once the postmaster has been reaped
	status   syscall.WaitStatus
	exitedAt time.Time
	cleared  int
}

// started is the result of starting the postmaster.
type started struct {
	pid int
	err error
}

func newServer(sendSignal func(int, syscall.Signal) error) *server {
	return &server{postmasterGone: make(chan struct{}), gone: make(chan struct{}), sendSignal: sendSignal}
}

// run starts the postmaster, sends the result on startedCh, and waits until all server processes have exited.
//
// The kernel sends the parent-death signal when the forking thread exits, so run stays locked to its thread until the
// last child has exited. See PR_SET_PDEATHSIG in https://man7.org/linux/man-pages/man2/prctl.2.html.
func (s *server) run(cfg Config, startedCh chan<- started) {
	runtime.LockOSThread()
	defer close(s.gone)
	pid, err := s.start(cfg)
	startedCh <- started{pid, err}
	if err != nil {
		return
	}
	for {
		// WNOWAIT does not reap the process, so its process ID stays reserved until mu is held.
		err := unix.Waitid(unix.P_ALL, 0, nil, unix.WEXITED|unix.WNOWAIT, nil)
		if err == unix.EINTR {
			continue
		}
		if err != nil { // ECHILD: no descendant is left either, because orphans become the guard's children
			return
		}
		s.reap()
	}
}

// start forks the postmaster in a new session.
func (s *server) start(cfg Config) (pid int, err error) {
	log, err := os.OpenFile(cfg.ServerLog, os.O_APPEND|os.O_CREATE|os.O_WRONLY|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return 0, fmt.Errorf("open the server log: %w", err)
	}
	defer log.Close()
	null, err := os.Open(os.DevNull)
	if err != nil {
		return 0, err
	}
	defer null.Close()
	pid, err = syscall.ForkExec(cfg.Binary, append([]string{cfg.Binary}, cfg.Args...), &syscall.ProcAttr{
		Dir:   cfg.DataDir,
		Env:   cfg.Env,
		Files: []uintptr{null.Fd(), log.Fd(), log.Fd()},
		Sys:   &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGQUIT, Credential: cfg.User.Credential()},
	})
	if err != nil {
		return 0, fmt.Errorf("execute %s in %s: %w", cfg.Binary, cfg.DataDir, err)
	}
	s.mu.Lock()
	s.pid = pid
	s.mu.Unlock()
	return pid, nil
}

// logGrace is how long PostgreSQL's logging collector is given to write its last lines. It does not modify data, and
// exits once all processes that log have exited.
const logGrace = 500 * time.Millisecond

// reap reaps exited children. Once the postmaster has exited, reap kills the remaining server processes, which have
// been reparented to the guard because it is a subreaper. A process may fork while it is being killed; the new process
// is also reparented, and the next call kills it.
func (s *server) reap() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, syscall.WNOHANG, nil)
		if err == syscall.EINTR {
			continue
		}
		if err != nil || pid == 0 {
			break // no child is left, or none has exited
		}
		switch {
		case pid == s.pid:
			s.pid = 0
			s.status = status
			s.exitedAt = time.Now()
			close(s.postmasterGone)
			time.AfterFunc(logGrace, s.killRest)
		case s.pid == 0:
			// An orphan of the postmaster; see Exit.Cleared.
			s.cleared++
		}
	}
	if s.pid != 0 {
		return
	}
	// The log collector touches no data, and has until killRest to write the last messages.
	orphans := childrenOf(os.Getpid())
	leftOneChild := s.status.Exited() && s.cleared == 0 && len(orphans) == 1
	if leftOneChild && !hasOwnTitle(orphans[0]) {
		// The only child is taken to be the log collector. PostgreSQL starts the collector first, and a start can fail
		// before the collector has set its title. A server that admits sessions has further children.
		return
	}
	killAll(slices.DeleteFunc(orphans, isLogCollector))
}

// killRest kills all remaining processes, including the logging collector, and repeats until there are none.
func (s *server) killRest() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if rest := childrenOf(os.Getpid()); len(rest) > 0 {
		killAll(rest)
		time.AfterFunc(killRetryInterval, s.killRest)
	}
}

// signal sends a signal to the postmaster.
func (s *server) signal(sig syscall.Signal) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pid == 0 {
		return os.ErrProcessDone
	}
	return s.sendSignal(s.pid, sig)
}

// kill kills all processes of the server. It first suspends the postmaster with SIGSTOP, so that the postmaster can
// neither fork nor reap. It then kills the postmaster's children, and finally the postmaster. reap kills the rest.
func (s *server) kill() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pid == 0 {
		return os.ErrProcessDone
	}
	if err := s.sendSignal(s.pid, syscall.SIGSTOP); err != nil {
		return err
	}
	killAll(childrenOf(s.pid))
	return s.sendSignal(s.pid, syscall.SIGKILL)
}

// exit returns the exit status of the postmaster, or nil if it is running.
func (s *server) exit() *Exit {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.exitedAt.IsZero() {
		return nil
	}
	e := &Exit{At: s.exitedAt, Cleared: s.cleared}
	if s.status.Signaled() {
		e.Signal, e.Core = s.status.Signal().String(), s.status.CoreDump()
	} else {
		e.Code = s.status.ExitStatus()
	}
	return e
}
