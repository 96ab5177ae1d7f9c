package instance

import (
	"bytes"
	"context"
	"path/filepath"
	"strings"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/history"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/serverlog"
)

// logEnds are the sizes of the server's logs before a start, in bytes.
type logEnds struct {
	output, collected int64
	// collectorLog is the file that the logging collector wrote last, if any.
	collectorLog string
}

func (p *Process) logEnds() logEnds {
	path := p.collectorLog()
	return logEnds{
		output:    serverlog.Size(sysuser.User{}, p.LogFile()), // the zero User is ramd's own
		collected: serverlog.Size(p.dir.User, path), collectorLog: path,
	}
}

// startError returns the StartError for a server that has exited.
func (p *Process) startError(ctx context.Context, before logEnds) error {
	e := &StartError{Log: p.LogFile()}
	e.Exit, _ = guard.ReadExit(p.exitFile())
	lines := serverlog.Read(sysuser.User{}, p.LogFile(), before.output)
	if path, collected := p.collectedSince(before); len(collected) > 0 {
		e.Log = path
		lines = append(lines, collected...)
	}
	e.Lines = serverlog.ErrorLines(lines)
	e.Parameter, e.Reason = serverlog.Diagnose(strings.Join(lines, "\n"))
	if e.Reason == nil {
		// The log may be in another language, or go to syslog.
		e.Parameter, e.Reason = p.diagnoseFiles(ctx)
	}
	return e
}

// collectedSince returns the file of the logging collector, and its messages about a start.
func (p *Process) collectedSince(before logEnds) (path string, lines []string) {
	path = p.collectorLog()
	if path == "" {
		return "", nil
	}
	var since int64
	if path == before.collectorLog {
		since = before.collected
	}
	// A file with another name may have been used before too, such as on the same day of the previous week.
	return path, serverlog.SinceLastStart(serverlog.Read(p.dir.User, path, since))
}

// diagnoseFiles is like serverlog.Diagnose, but inspects the data directory. It finds invalid parameters, and a standby
// that cannot follow its timeline.
func (p *Process) diagnoseFiles(ctx context.Context) (parameter string, reason error) {
	// With -C, the program only reads the configuration files. It fails if they are invalid.
	var target bytes.Buffer
	err := p.dir.Run(ctx, program.Command{
		Program: "postgres", Stdout: &target,
		Args: []string{
			"-C", "recovery_target_timeline", "-D", p.cfg.DataDir, "-c", "lc_messages=C", "-c", "log_destination=stderr",
		},
	})
	if err != nil {
		return serverlog.Diagnose(err.Error())
	}
	followsLatest := p.hasFile(datadir.StandbySignal) && strings.TrimSpace(target.String()) == "latest"
	if followsLatest && p.hasLeftLatestHistory(ctx) {
		return "", serverlog.ErrHistory
	}
	return "", nil
}

// hasLeftLatestHistory reports whether the control file has a position that is not in the history of the latest timeline
// in pg_wal. PostgreSQL then refuses to start as a standby; see InitWalRecovery in xlogrecovery.c. It returns false if a
// file cannot be read.
func (p *Process) hasLeftLatestHistory(ctx context.Context) bool {
	control, err := p.dir.Control.Read(ctx)
	if err != nil {
		return false
	}
	latest := max(control.Timeline, control.MinRecoveryEndTimeline)
	for p.hasFile(history.Path(".", latest+1)) {
		latest++
	}
	followed, exists, err := history.Read(p.dir.User, p.cfg.DataDir, latest)
	if err != nil || !exists {
		return false
	}
	if control.MinRecoveryEnd != 0 && !followed.Contains(control.MinRecoveryEndTimeline, control.MinRecoveryEnd) {
		return true
	}
	// A backup label names another checkpoint. A record that begins at a switchpoint belongs to the next timeline.
	return !p.hasFile("backup_label") && !followed.Contains(control.Timeline, control.Checkpoint+1)
}

// hasFile reports whether a path, which is relative to the data directory, is known to exist.
func (p *Process) hasFile(path string) bool {
	_, err := p.dir.User.Lstat(filepath.Join(p.cfg.DataDir, path))
	return err == nil
}
