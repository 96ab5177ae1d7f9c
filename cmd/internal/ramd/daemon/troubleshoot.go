package daemon

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/node/logfiles"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/monitor/contention"
)

// recentLogFile is the name of the copy of ramd's log in ramd's directory.
const recentLogFile = "ramd-recent.jsonl"

// readSessions handles operator.Calls.ReadSessions.
func (m *membership) readSessions(ctx context.Context, withStatements bool) (pg.Activity, error) {
	inst, err := m.openedInstance()
	if err != nil {
		return pg.Activity{}, err
	}
	return inst.Monitor.Activity(ctx, withStatements)
}

var errWitnessHasNoServer = errors.New("a witness has no PostgreSQL server")

// recentWork handles operator.Calls.RecentWork.
func (m *membership) recentWork(_ context.Context, since time.Time) ([]contention.Work, error) {
	if m.host == nil {
		return nil, errWitnessHasNoServer
	}
	return m.host.RecentWork(since)
}

// signalSession handles operator.Calls.SignalSession.
func (m *membership) signalSession(ctx context.Context, s pg.BackendSignal) (rejection string, err error) {
	inst, err := m.openedInstance()
	if err != nil {
		return "", err
	}
	return inst.Monitor.Signal(ctx, s)
}

func (m *membership) openedInstance() (*instance.Instance, error) {
	if m.host == nil {
		return nil, errWitnessHasNoServer
	}
	inst := m.host.Server.Opened()
	if inst == nil {
		return nil, errors.New("PostgreSQL has not been observed yet")
	}
	return inst, nil
}

// readLogs handles operator.Calls.ReadLogs.
func (m *membership) readLogs(_ context.Context, r api.LogsRequest) (api.LogsResponse, error) {
	files := logfiles.WithRotated(api.LogRamd, filepath.Join(m.dataDir, recentLogFile))
	var unread []string
	if m.host != nil {
		files = append(files, logfiles.WithRotated(api.LogGuard, instance.GuardLogIn(m.dataDir))...)
		for _, path := range m.pooler.LogFiles() {
			files = append(files, logfiles.WithRotated(api.LogPooler, path)...)
		}
	}
	if m.host != nil && (r.Source == "" || r.Source == api.LogPostgres) {
		server, missing := m.serverLogs()
		files = append(files, server...)
		if missing != "" {
			unread = append(unread, fmt.Sprintf("the server log of node %s: %s", m.start.Node.Name, missing))
		}
	}
	resp := logfiles.Read(m.start.Node.Name, files, r, m.sensitive.of(m.store.Record()).Redactor().Redact)
	resp.Unread = append(resp.Unread, unread...)
	return resp, nil
}

// collectorLookupTimeout limits the search for the files of the logging collector.
const collectorLookupTimeout = 3 * time.Second

// serverLogs returns PostgreSQL's log files and, if they may lack its messages, the reason.
func (m *membership) serverLogs() (files []logfiles.File, missing string) {
	files = logfiles.WithRotated(api.LogPostgres, instance.LogFileIn(m.dataDir))
	inst, err := m.openedInstance()
	if err != nil {
		return files, err.Error() + ", so any files of logging_collector are unknown"
	}
	// The other logs must remain readable if the disk of the data directory hangs. Requests share one blocked call.
	var collected []string
	select {
	case result := <-m.collectorLookup.DoChan("", func() (any, error) { return inst.Monitor.CollectorLogs(), nil }):
		collected = result.Val.([]string)
	case <-time.After(collectorLookupTimeout):
		return files, "the data directory does not respond, so any files of logging_collector are unknown"
	}
	for _, path := range collected {
		files = append(files, logfiles.File{Source: api.LogPostgres, Path: path, As: inst.SystemUser()})
	}
	destination := m.store.Record().Assignments[m.start.Node.Name].Settings["log_destination"]
	if strings.EqualFold(strings.TrimSpace(destination), "syslog") {
		return files, "log_destination is syslog; read it on that host, or add stderr"
	}
	// The standard error of a server that another program has started does not go to ramd's log file.
	if _, external := inst.Sessions.ExternalServer(); external && len(collected) == 0 {
		return files, "ramd has not started this server; read its log on that host"
	}
	return files, ""
}
