package recovery

import (
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
)

// recoveryLog reads the log of a recovering server. The server accepts no connections during recovery, so the log is
// the only source of progress information. The results may be read only after the server has exited.
type recoveryLog struct {
	file        *os.File // the server's log file
	progress    func(RecoveryProgress)
	segmentSize pg.Bytes // zero if it is not known

	lines   []string // the last lines of the log
	reached datadir.Recovered
	at      RecoveryProgress // as last reported
	early   bool
	missed  bool
}

// keptLog is the number of trailing lines that are searched for the cause of a failure.
const keptLog = 100

// These messages are the same in PostgreSQL 13 to 19.
var (
	redoDone     = regexp.MustCompile(`redo done at ([0-9A-F]+/[0-9A-F]+)`)
	lastCommit   = regexp.MustCompile(`last completed transaction was at log time (\S+ \S+)`)
	redoProgress = regexp.MustCompile(`redo (?:starts at|in progress, .*current LSN:) ([0-9A-F]+/[0-9A-F]+)`)
	restoredFile = regexp.MustCompile(`restored log file "([0-9A-F]{24}|[0-9A-F]{8}\.history)" from archive`)
)

const (
	targetMissed   = "recovery ended before configured recovery target was reached"
	targetShutdown = "shutdown at recovery target"
	targetEarly    = "requested recovery stop point is before consistent recovery point"
)

// line writes one line to the log file, extracts the progress and the outcome of the recovery from it, and reports any
// change of progress. It always returns true, which keeps the line for the error of program.Runner.Run.
func (l *recoveryLog) line(text string) bool {
	_, _ = l.file.WriteString(text + "\n")
	l.lines = append(l.lines, text)
	if len(l.lines) > 2*keptLog {
		l.lines = append([]string(nil), l.lines[keptLog:]...)
	}
	at := l.at
	if match := redoDone.FindStringSubmatch(text); match != nil {
		l.reached.LSN, _ = pg.ParseLSN(match[1])
	} else if match := redoProgress.FindStringSubmatch(text); match != nil {
		at.LSN, _ = pg.ParseLSN(match[1])
	} else if match := restoredFile.FindStringSubmatch(text); match != nil {
		if file, _ := pg.ParseWALFile(match[1]); file.Kind == pg.TimelineHistoryFile {
			at.History = file.Timeline
		} else if l.segmentSize > 0 {
			at.LSN = file.StartLSN(int64(l.segmentSize))
		}
	} else if match := lastCommit.FindStringSubmatch(text); match != nil {
		if t, err := time.Parse(TimeLayout, match[1]); err == nil {
			l.reached.Time = t.UTC()
		}
	}
	at.Replayed = at.Replayed || l.reached.LSN != 0 || strings.Contains(text, targetShutdown)
	l.missed = l.missed || strings.Contains(text, targetMissed)
	l.early = l.early || strings.Contains(text, targetEarly)
	if at != l.at {
		at.Phase = PhaseRecover
		l.at = at
		report(l.progress, at)
	}
	return true
}

// targetError returns a *TargetError if the log shows that the recovery target was not reached, and nil otherwise.
func (l *recoveryLog) targetError(t Target) error {
	switch {
	case l.early:
		return &TargetError{Target: t, Early: true}
	case l.missed:
		return &TargetError{Target: t, Reached: l.reached}
	}
	return nil
}

// contains reports whether the retained lines contain the given text.
func (l *recoveryLog) contains(words string) bool {
	return strings.Contains(strings.Join(l.lines, "\n"), words)
}
