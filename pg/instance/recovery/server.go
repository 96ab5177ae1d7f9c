package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/private"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/serverlog"
	"github.com/ramhq/ram/pg/instance/session"
)

// tempServer is a private server for a restore or verification. It makes no connections. It does not load the
// configuration in its data directory, which comes from another host and could archive, replicate or run jobs.
type tempServer struct {
	r   *Recoverer
	dir string // the data directory
	// aux is a directory beside the data directory for the server's configuration.
	aux string
	// name is the base name of the log file. port appears only in the name of the socket.
	name string
	port int
	// settings and recovery replace the defaults in configuration. recovery has the target, and the source of WAL.
	settings, recovery map[string]string
	// forReplay and forQueries are the settings that preload libraries in runs with and without recovery. forReplay is
	// empty until the WAL has needed a library, so that other libraries cannot make a restore fail.
	forReplay, forQueries map[string]string
	// own, if not nil, is the node's configuration in place of that in its data directory.
	own         *pg.ConfigFiles
	sources     private.Recovery // of settings; set by deriveSettings
	progress    func(RecoveryProgress)
	buffers     func() pg.Bytes // RecoveryOptions.Buffers
	segmentSize pg.Bytes        // of WAL; set by deriveSettings
	// afterRecovery, if not nil, is called with the running server after its first promotion.
	afterRecovery func(context.Context, *tempServer) error
	// logIsTemporary is set if the log file is removed before an operator could read it.
	logIsTemporary bool
	// downloadsReads is CopyOptions.DownloadsReads.
	downloadsReads bool
	// lowPriority is program.Command.LowPriority.
	lowPriority bool

	// The following fields are set by start.
	process    *private.Server
	loginCache *session.LoginCache
	log        *recoveryLog
}

// Port numbers of temporary servers. These servers do not listen on TCP: the numbers only distinguish their sockets
// from that of the node's own server, which is in the same directory.
const (
	restorePort = 1
	verifyPort  = 2
	stagePort   = 3
)

// configuration returns the settings of the server's configuration file.
func (s *tempServer) configuration() map[string]string {
	set := map[string]string{
		"hot_standby": "off", "max_connections": "30",
		"archive_mode": "off", "archive_cleanup_command": "", "recovery_end_command": "",
		"primary_conninfo": "", "primary_slot_name": "",
		// Everything is flushed once at the end. If the host crashes before then, the restore starts over.
		"fsync": "off", "full_page_writes": "on", "checkpoint_timeout": "15min",
		"wal_recycle":     "off", // the final flush would write the recycled segments too
		"log_destination": "stderr", "log_line_prefix": "", "log_min_messages": "warning",
		"log_checkpoints": "off", "log_connections": "off", "log_statement": "none", "log_min_duration_statement": "-1",
		"lc_messages": "C", "timezone": "UTC", "log_timezone": "UTC",
	}
	if s.r.dir.Major >= 15 {
		set["log_startup_progress_interval"] = "1s"
	}
	if s.downloadsReads && s.r.dir.Major >= 15 {
		// PostgreSQL would prefetch a page for its second change, although the first one has an image of the page.
		set["recovery_prefetch"] = "off"
	}
	// Recovery would otherwise take such a directory for damage. The server reports an unreadable pg_tblspc itself.
	if inPlace, _ := datadir.HasInPlaceTablespaces(s.r.dir.User, s.dir); inPlace {
		set["allow_in_place_tablespaces"] = "on"
	}
	maps.Copy(set, s.settings)
	maps.Copy(set, s.recovery)
	return set
}

// libraries returns the settings that preload the libraries of this run.
func (s *tempServer) libraries() map[string]string {
	if s.recovery != nil {
		return s.forReplay
	}
	return s.forQueries
}

// start starts the server and waits until it accepts connections or exits. Recovery may take hours. If a limit turns
// out to be too low for the data, or the WAL needs a library, start corrects that, and recovery resumes.
func (s *tempServer) start(ctx context.Context) error {
	for {
		s.log = nil
		err := s.startOnce(ctx)
		failedWithLargerBuffers := err != nil && s.log != nil && s.buffers != nil
		if failedWithLargerBuffers && noSharedMemory.MatchString(err.Error()) {
			s.buffers = nil // the kernel's limits are lower than its spare memory
			continue
		}
		// log is nil if the attempt failed before the server was started.
		if err == nil || ctx.Err() != nil || s.log == nil {
			return err
		}
		log := strings.Join(s.log.lines, "\n")
		if manager := private.MissingManager(log); manager != "" {
			if err := s.addManager(ctx, manager); err != nil {
				return err
			}
		} else if raisedLimit := s.sources.Relieve(s.settings, log); !raisedLimit {
			return err
		}
		s.r.dir.Logger.Info().Err(err).Msg("starting the temporary server again with the settings that its data needs")
	}
}

var noSharedMemory = regexp.MustCompile(`could not (?:map anonymous|create) shared memory`)

// preferForOOMKill makes the children of the postmaster the first victims if memory runs out, so that the node's own
// server is not. See https://www.postgresql.org/docs/current/kernel-resources.html#LINUX-MEMORY-OVERCOMMIT.
var preferForOOMKill = []string{"PG_OOM_ADJUST_FILE=/proc/self/oom_score_adj", "PG_OOM_ADJUST_VALUE=1000"}

// startOnce is like start, but never changes the settings.
func (s *tempServer) startOnce(ctx context.Context) error {
	if err := s.prepare(ctx); err != nil {
		return err
	}
	settings := s.configuration()
	maps.Copy(settings, s.libraries())
	overrides, err := private.WriteConfig(s.r.dir.User, filepath.Join(s.aux, "private.conf"), settings)
	if err != nil {
		return err
	}
	if replays := s.recovery != nil; replays && s.buffers != nil {
		overrides["shared_buffers"] = fmt.Sprintf("%dMB", int64(max(s.buffers(), private.DefaultBuffers)/pg.MB))
	}
	file, err := os.OpenFile(s.logFile(), os.O_CREATE|os.O_WRONLY|os.O_APPEND|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	s.loginCache = new(session.LoginCache)
	s.loginCache.ExpectNew() // try pg.Superuser first, because a backup may be older than pg.OwnSuperuser
	s.log = &recoveryLog{file: file, progress: s.progress, segmentSize: s.segmentSize}
	// A standby that has missed its promotion would wait for more WAL forever.
	waiting, stopWaiting := context.WithCancelCause(ctx)
	defer stopWaiting(nil)
	log, isStandby := s.log, s.recovery != nil && s.replaysAsStandby()
	line := func(text string) bool {
		if isStandby && startupBegins.MatchString(text) {
			if err := s.requestPromotion(); err != nil {
				stopWaiting(err)
			}
		}
		return log.line(text)
	}
	s.process = private.Start(private.Options{
		Programs: s.r.dir.Runner, DataDir: s.dir, SocketDir: s.r.dir.State.SocketDir(), Port: s.port,
		Overrides: overrides, OnExit: func() { file.Close() }, Logger: s.r.dir.Logger,
		Command: program.Command{Env: preferForOOMKill, Line: line, DeathSignal: syscall.SIGQUIT, LowPriority: s.lowPriority},
	})
	err = s.process.AwaitReady(waiting)
	if errors.Is(err, private.ErrExited) {
		return s.failure(s.process.Wait())
	}
	if err != nil {
		s.process.Kill()
		return cmp.Or(ctx.Err(), context.Cause(waiting))
	}
	return nil
}

func (s *tempServer) logFile() string { return filepath.Join(s.r.dir.StateDir, s.name+".log") }

// prepare kills processes that are still using the directory, removes their files, and empties postgresql.auto.conf.
func (s *tempServer) prepare(ctx context.Context) error {
	if err := guard.KillLeftovers(ctx, s.dir); err != nil {
		return err
	}
	socket := s.r.dir.State.SocketPath(s.port)
	for _, path := range []string{filepath.Join(s.dir, "postmaster.pid"), socket + ".lock", socket} {
		if err := datadir.RemoveIfExists(s.r.dir.User, path); err != nil {
			return err
		}
	}
	return s.r.dir.User.WriteFile(filepath.Join(s.dir, datadir.AutoConf), nil)
}

// failure returns an error that explains why the server exited unexpectedly. exit is nil after a clean shutdown.
func (s *tempServer) failure(exit error) error {
	messages := serverlog.ErrorLines(s.log.lines)
	seeLog := "; see " + s.logFile()
	if s.logIsTemporary {
		seeLog = ""
	}
	if len(messages) == 0 && exit == nil {
		return fmt.Errorf("the temporary server was stopped by another process%s", seeLog)
	}
	if len(messages) == 0 {
		return fmt.Errorf("the temporary server exited: %w%s", exit, seeLog)
	}
	err := fmt.Errorf("the temporary server exited: %s%s", strings.Join(messages, "; "), seeLog)
	if s.log.contains("invalid page in block") || s.log.contains("page verification failed") {
		err = fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return err
}

// stop shuts the server down cleanly, or kills it if ctx is done first.
func (s *tempServer) stop(ctx context.Context) error {
	err := s.process.Stop(ctx)
	if err == nil || errors.Is(err, ctx.Err()) {
		return err
	}
	return s.failure(err)
}
