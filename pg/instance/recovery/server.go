package recovery

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/serverlog"
	"github.com/ramhq/ram/pg/instance/session"
)

// tempServer is a PostgreSQL server for a restore or verification. Only ramd can connect to it, it makes no
// connections, and it exits with ramd. It ignores the configuration in its data directory, which comes from another
// host and could archive, replicate or run jobs.
type tempServer struct {
	r   *Recoverer
	dir string // the data directory
	// aux is a directory beside the data directory for the server's configuration.
	aux string
	// name is the base name of the log file. port appears only in the name of the socket.
	name string
	port int
	// settings are added to isolationSettings.
	settings    map[string]string
	progress    func(RecoveryProgress)
	segmentSize pg.Bytes // of WAL; set by recoverTo
	// afterRecovery, if not nil, is called with the running server after its first promotion.
	afterRecovery func(context.Context, *tempServer) error

	loginCache *session.LoginCache // set by start
	log        *recoveryLog
	exited     chan struct{} // closed when the server has exited
	err        error         // the exit error; valid once exited is closed
}

// Port numbers of temporary servers. These servers do not listen on TCP: the numbers only distinguish their sockets
// from that of the node's own server, which is in the same directory.
const (
	restorePort = 1
	verifyPort  = 2
)

// isolationSettings returns the settings that keep the server from affecting anything else.
func (s *tempServer) isolationSettings() map[string]string {
	set := map[string]string{
		"listen_addresses": "", "port": strconv.Itoa(s.port),
		"unix_socket_directories": pg.QuoteListItem(s.r.dir.SocketDir()), "unix_socket_permissions": "0700",
		"hba_file": filepath.Join(s.aux, "private_hba.conf"), "ident_file": filepath.Join(s.aux, "private_ident.conf"),
		"ssl": "off", "hot_standby": "off", "max_connections": "30", "shared_buffers": "128MB", "huge_pages": "off",
		"archive_mode": "off", "archive_cleanup_command": "", "recovery_end_command": "",
		"primary_conninfo": "", "primary_slot_name": "", "synchronous_standby_names": "",
		// No background activity: no jobs of extensions, no subscriptions.
		"max_worker_processes": "0", "max_logical_replication_workers": "0", "autovacuum": "off",
		// Everything is flushed once at the end. If the host crashes before then, the restore starts over.
		"fsync": "off", "full_page_writes": "on", "max_wal_size": "1GB", "checkpoint_timeout": "15min",
		"logging_collector": "off", "log_destination": "stderr", "log_line_prefix": "", "log_min_messages": "warning",
		"log_checkpoints": "off", "log_connections": "off", "log_statement": "none", "log_min_duration_statement": "-1",
		"lc_messages": "C", "timezone": "UTC", "log_timezone": "UTC",
	}
	if s.r.dir.Major >= 15 {
		set["log_startup_progress_interval"] = "1s"
	}
	maps.Copy(set, s.settings)
	return set
}

// start starts the server and waits until it accepts connections or exits. Recovery may take hours.
func (s *tempServer) start(ctx context.Context) error {
	if err := s.prepare(ctx); err != nil {
		return err
	}
	file, err := os.OpenFile(s.logFile(), os.O_CREATE|os.O_WRONLY|os.O_APPEND|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	s.loginCache = new(session.LoginCache)
	s.loginCache.ExpectNew() // a backup may be older than pg.OwnSuperuser
	s.log = &recoveryLog{file: file, progress: s.progress, segmentSize: s.segmentSize}
	s.exited, s.err = make(chan struct{}), nil
	go func() {
		defer close(s.exited)
		defer file.Close()
		s.err = s.r.dir.Run(context.WithoutCancel(ctx), program.Command{
			Program: "postgres", Args: []string{"-D", s.dir, "-c", "config_file=" + s.configFile()},
			Line: s.log.line, DeathSignal: syscall.SIGQUIT,
		})
	}()
	return s.awaitReady(ctx)
}

func (s *tempServer) configFile() string { return filepath.Join(s.aux, "private.conf") }

func (s *tempServer) logFile() string { return filepath.Join(s.r.dir.StateDir, s.name+".log") }

// prepare writes the configuration and kills processes that are still using the directory.
func (s *tempServer) prepare(ctx context.Context) error {
	if err := guard.KillLeftovers(ctx, s.dir); err != nil {
		return err
	}
	for _, path := range []string{filepath.Join(s.dir, "postmaster.pid"), s.socket() + ".lock", s.socket()} {
		if err := datadir.RemoveIfExists(s.r.dir.User, path); err != nil {
			return err
		}
	}
	for path, text := range map[string]string{
		s.configFile(): pg.RenderConf("written by ramd for a recovery", s.isolationSettings()),
		// trust is safe, because any user who can reach the socket can also read the data files.
		filepath.Join(s.aux, "private_hba.conf"):   "local all all trust\n",
		filepath.Join(s.aux, "private_ident.conf"): "",
		filepath.Join(s.dir, datadir.AutoConf):     "",
	} {
		if err := s.r.dir.User.WriteFile(path, []byte(text)); err != nil {
			return err
		}
	}
	return nil
}

func (s *tempServer) socket() string { return s.r.dir.SocketPath(s.port) }

// tempPollInterval is the interval at which the status of a recovering server is polled.
const tempPollInterval = 10 * time.Millisecond

func (s *tempServer) awaitReady(ctx context.Context) error {
	tick := time.NewTicker(tempPollInterval)
	defer tick.Stop()
	for datadir.ReadPostmasterPID(s.r.dir.User, s.dir).Status != "ready" {
		select {
		case <-tick.C:
		case <-s.exited:
			return s.failure()
		case <-ctx.Done():
			s.kill()
			return ctx.Err()
		}
	}
	return nil
}

// failure returns an error that explains why the server exited unexpectedly.
func (s *tempServer) failure() error {
	messages := serverlog.ErrorLines(s.log.lines)
	if len(messages) == 0 && s.err == nil {
		return fmt.Errorf("the temporary server was stopped by another process; see %s", s.logFile())
	}
	if len(messages) == 0 {
		return fmt.Errorf("the temporary server exited: %w; see %s", s.err, s.logFile())
	}
	err := fmt.Errorf("the temporary server exited: %s; see %s", strings.Join(messages, "; "), s.logFile())
	if s.log.contains("invalid page in block") || s.log.contains("page verification failed") {
		err = fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	if s.log.contains("maximum number of prepared transactions reached") {
		err = fmt.Errorf("%w: %w", errPreparedTransactions, err)
	}
	return err
}

// stop shuts the server down cleanly.
func (s *tempServer) stop(ctx context.Context) error {
	guard.Signal(s.dir, guard.Postmaster(s.dir), syscall.SIGINT)
	select {
	case <-s.exited:
	case <-ctx.Done():
		s.kill()
		return ctx.Err()
	}
	if s.err != nil {
		return s.failure()
	}
	return nil
}

// kill kills all processes of the server. They are identified by their working directory. A new postmaster takes a
// moment to enter that directory, so kill retries until the postmaster has exited.
func (s *tempServer) kill() {
	for {
		s.killGroups()
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		err := guard.KillLeftovers(ctx, s.dir)
		cancel()
		if err != nil {
			s.r.dir.Logger.Error().Err(err).Str("directory", s.dir).Msg("could not kill a temporary server")
		}
		select {
		case <-s.exited:
			_ = s.r.dir.User.Remove(s.socket())
			_ = s.r.dir.User.Remove(s.socket() + ".lock")
			return
		case <-time.After(tempPollInterval):
		}
	}
}

// killGroups kills the process group of each server process. This includes a running restore_command, because each
// PostgreSQL process leads its own group.
func (s *tempServer) killGroups() {
	found, _ := guard.Processes(s.dir)
	for _, p := range found {
		if group, err := syscall.Getpgid(p.PID); err == nil && group == p.PID {
			_ = syscall.Kill(-p.PID, syscall.SIGKILL)
		}
	}
}
