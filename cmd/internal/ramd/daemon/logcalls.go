package daemon

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/singleflight"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/cmd/internal/node/localpg"
	"github.com/ramhq/ram/cmd/internal/node/logfiles"
	"github.com/ramhq/ram/cmd/internal/routing/pooler"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/state"
)

// recentLogFile is the name of the copy of ramd's log in ramd's directory.
const recentLogFile = "ramd-recent.jsonl"

// logCalls serves the calls of operators' requests that concern this node's logs.
type logCalls struct {
	node      string
	dataDir   string
	record    func() *state.Record
	sensitive *sensitiveCache
	logs      *logs.Log
	log       zerolog.Logger
	host      *localpg.Manager // nil on a witness
	pooler    *pooler.Node     // nil on a witness

	// collectorLookup finds the files of the logging collector.
	collectorLookup singleflight.Group
}

// readLogs handles operator.Calls.ReadLogs. It returns the requested lines of this node's logs, with secrets masked. A
// witness has only ramd's log. A server log that cannot be located is named in Unread, and is not an error.
func (l *logCalls) readLogs(_ context.Context, r api.LogsRequest) (api.LogsResponse, error) {
	files := logfiles.WithRotated(api.LogRamd, filepath.Join(l.dataDir, recentLogFile))
	var unread []string
	if l.host != nil {
		files = append(files, logfiles.WithRotated(api.LogGuard, instance.GuardLogIn(l.dataDir))...)
		for _, path := range l.pooler.LogFiles() {
			files = append(files, logfiles.WithRotated(api.LogPooler, path)...)
		}
	}
	wantsServerLog := r.Source == "" || r.Source == api.LogPostgres
	if l.host != nil && wantsServerLog {
		server, missing := l.serverLogs()
		files = append(files, server...)
		if missing != "" {
			unread = append(unread, fmt.Sprintf("the server log of node %s: %s", l.node, missing))
		}
	}
	resp := logfiles.Read(l.node, files, r, l.sensitive.of(l.record()).Redactor().Redact)
	resp.Unread = append(resp.Unread, unread...)
	return resp, nil
}

// collectorLookupTimeout limits the search for the files of the logging collector.
const collectorLookupTimeout = 3 * time.Second

// serverLogs returns PostgreSQL's log files and, if they may lack its messages, the reason.
func (l *logCalls) serverLogs() (files []logfiles.File, missing string) {
	files = logfiles.WithRotated(api.LogPostgres, instance.LogFileIn(l.dataDir))
	inst, err := openedInstance(l.host)
	if err != nil {
		return files, err.Error() + ", so any files of logging_collector are unknown"
	}
	// The other logs must remain readable if the disk of the data directory hangs. Requests share one blocked call.
	var collected []string
	select {
	case result := <-l.collectorLookup.DoChan("", func() (any, error) { return inst.Monitor.CollectorLogs(), nil }):
		collected = result.Val.([]string)
	case <-time.After(collectorLookupTimeout):
		return files, "the data directory does not respond, so any files of logging_collector are unknown"
	}
	for _, path := range collected {
		files = append(files, logfiles.File{Source: api.LogPostgres, Path: path, As: inst.SystemUser()})
	}
	destination := l.record().Assignments[l.node].Settings["log_destination"]
	if strings.EqualFold(strings.TrimSpace(destination), "syslog") {
		return files, "log_destination is syslog; read it on that host, or add stderr"
	}
	// The standard error of a server that another program has started does not go to ramd's log file.
	if _, external := inst.Sessions.ExternalServer(); external && len(collected) == 0 {
		return files, "ramd has not started this server; read its log on that host"
	}
	return files, ""
}

// setLogLevel handles operator.Calls.SetLogLevel.
func (l *logCalls) setLogLevel(_ context.Context, r api.LogLevelRequest) (struct{}, error) {
	l.log.Info().Str("of", cmp.Or(r.Component, "all")).Str("to", r.Level).Msg("changing the log level")
	return struct{}{}, l.logs.Set(r.Component, r.Level)
}
