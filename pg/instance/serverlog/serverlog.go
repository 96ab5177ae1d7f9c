package serverlog

import (
	"errors"
	"io"
	"regexp"
	"strings"

	"github.com/ramhq/ram/pg/base/sysuser"
)

// The known reasons why a server does not start.
var (
	ErrPortInUse     = errors.New("the port is in use by another process")
	ErrPermissions   = errors.New("the data directory has the wrong owner or permissions")
	ErrLockFile      = errors.New("another postmaster has a lock file here")
	ErrConfiguration = errors.New("the configuration is invalid")
	ErrLibrary       = errors.New("a library cannot be loaded")
	ErrMemory        = errors.New("there is not enough memory or shared memory")
	// ErrHistory is permanent: a standby with this error must be re-cloned.
	ErrHistory = errors.New("its data and its WAL are inconsistent")
)

// logTail is how many bytes at the end of the log are read.
const logTail = 64 << 10

// Read returns the lines appended to a log after the byte offset since, limited to the last logTail bytes. It returns
// nil if the log cannot be read.
func Read(as sysuser.User, path string, since int64) []string {
	f, err := as.OpenRegular(path)
	if err != nil {
		return nil
	}
	defer f.Close()
	since = max(since, Size(as, path)-logTail)
	text, err := io.ReadAll(io.NewSectionReader(f, since, logTail))
	if err != nil {
		return nil
	}
	return strings.Split(string(text), "\n")
}

// Size returns the size of a log, or zero if it cannot be read.
func Size(as sysuser.User, path string) int64 {
	info, err := as.Lstat(path)
	if err != nil {
		return 0
	}
	return info.Size()
}

// versionString is part of the first message that a postmaster sends to its logging collector. It is not translated.
var versionString = regexp.MustCompile(`PostgreSQL \d.*, compiled by `)

// SinceLastStart returns the messages of the last postmaster in the lines of a collector's log, converted to the stderr
// format. It returns nil if the lines show no start.
func SinceLastStart(lines []string) (messages []string) {
	started := false
	for _, line := range lines {
		if versionString.MatchString(line) {
			started = true
			messages = nil
		}
		if m := messageStart.FindStringSubmatchIndex(line); m != nil {
			line = line[m[2]:m[3]] + ":  " + messageAt(line, m[1])
		}
		if started {
			messages = append(messages, line)
		}
	}
	return messages
}

// severity finds the part of a line after log_line_prefix.
var severity = regexp.MustCompile(`\b(PANIC|FATAL|ERROR|LOG|WARNING|HINT|DETAIL|CONTEXT):\s+(.*)$`)

// earlyPrefix begins the errors that the postmaster writes before it can log.
const earlyPrefix = "postgres: "

// maxErrorLines limits the number of lines that ErrorLines returns. The last ones are the most useful.
const maxErrorLines = 4

// explainedBefore matches the errors that only name a file. The preceding message has the reason, in any wording.
var explainedBefore = regexp.MustCompile(`^configuration file "[^"]*" contains errors|^could not load \S*hba\.conf`)

// ErrorLines returns the lines that explain a failure: errors with their hints and details, and
// messages about configuration files, which PostgreSQL logs with a lower severity.
func ErrorLines(lines []string) []string {
	var picked, skipped []string // skipped is the preceding message, unless it was picked
	// follows is set if the current message is picked, so that its HINT and DETAIL lines are picked too.
	follows := false
	for _, line := range lines {
		match := severity.FindStringSubmatch(line)
		if match == nil && strings.HasPrefix(line, earlyPrefix) {
			picked, follows = append(picked, line), true
		}
		if match == nil {
			continue
		}
		level, text := match[1], match[2]
		switch level {
		case "PANIC", "FATAL", "ERROR":
			if explainedBefore.MatchString(text) {
				picked = append(picked, skipped...)
			}
			skipped = nil
			// Skip errors that merely reject a client that connected too early.
			follows = !strings.HasPrefix(text, "the database system is ")
		case "HINT", "DETAIL":
		case "CONTEXT":
			_, reason := Diagnose(text)
			follows = reason != nil
		default:
			// A message of lower severity is picked if it names a known cause, or later if it explains an error.
			_, reason := Diagnose(text)
			follows, skipped = reason != nil, nil
		}
		if follows {
			picked = append(picked, level+": "+text)
		} else {
			skipped = append(skipped, level+": "+text)
		}
	}
	return picked[max(0, len(picked)-maxErrorLines):]
}

// diagnoses are tried in order. The first pattern that matches anywhere in the text determines the result.
var diagnoses = []struct {
	pattern *regexp.Regexp
	reason  error
}{
	{regexp.MustCompile(`unrecognized configuration parameter "([^"]+)"`), ErrConfiguration},
	{regexp.MustCompile(`invalid value for parameter "([^"]+)"`), ErrConfiguration},
	{regexp.MustCompile(`parameter "([^"]+)" requires a`), ErrConfiguration},
	{regexp.MustCompile(`is outside the valid range for parameter "([^"]+)"`), ErrConfiguration},
	{regexp.MustCompile(`(?:parameter|setting) "([^"]+)" (?:cannot|must)`), ErrConfiguration},
	{regexp.MustCompile(`invalid list syntax in parameter "([^"]+)"`), ErrConfiguration},
	{regexp.MustCompile(`could not (?:access file|load library|find function "[^"]*" in file) "`), ErrLibrary},
	{regexp.MustCompile(`could not (?:bind|create listen socket|create any TCP/IP sockets|create any Unix-domain sockets)`), ErrPortInUse},
	{regexp.MustCompile(`data directory "[^"]*" has (?:wrong ownership|invalid permissions)`), ErrPermissions},
	{regexp.MustCompile(`lock file "[^"]*" already exists|pre-existing shared memory block`), ErrLockFile},
	{regexp.MustCompile(`could not (?:create shared memory segment|map anonymous shared memory|create semaphores|` +
		`resize shared memory)|out of memory`), ErrMemory},
	{regexp.MustCompile(`must be less than "?max_connections|` +
		`could not load (?:server certificate|private key|root certificate)|private key file "[^"]*" (?:must|has)`), ErrConfiguration},
	{regexp.MustCompile(`syntax error in file|configuration file "[^"]*" contains errors|` +
		`could not load \S*pg_hba.conf|insufficient standby|WAL archival cannot be enabled|WAL streaming|` +
		`because of insufficient parameter settings`), ErrConfiguration},
	{CannotRecover, ErrHistory},
	{regexp.MustCompile(`could not (?:open|access|read|create) (?:file|directory) "[^"]*": Permission denied`), ErrPermissions},
}

// Diagnose returns the cause of the failure described in text, as one of this package's errors, or nil if it is not
// recognized. It also returns the offending parameter if the log names one.
func Diagnose(text string) (parameter string, reason error) {
	for _, d := range diagnoses {
		match := d.pattern.FindStringSubmatch(text)
		if match == nil {
			continue
		}
		if len(match) > 1 {
			parameter = match[1]
		}
		return parameter, d.reason
	}
	return "", nil
}

// CannotRecover matches PostgreSQL's messages about WAL that is missing or belongs to another
// timeline.
var CannotRecover = regexp.MustCompile(`could not locate a valid checkpoint record|could not locate required checkpoint record|` +
	`WAL ends before|invalid (?:primary )?checkpoint record|could not find redo location|` +
	`requested timeline \d+ (?:is not a child of this server's history|does not contain minimum recovery point)`)
