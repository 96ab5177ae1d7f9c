package operator

import (
	"context"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Config holds the dependencies of the services. All fields must be set.
type Config struct {
	Store        statestore.Store
	Leader       Observer
	Repositories repositories.Set
	Notifier     Notifier
	GitSource    GitSource
	Calls        Calls

	// StartSpec and StartSource are the spec that ramd was started with, and its text. They are used until the first
	// spec is applied.
	StartSpec   *spec.Cluster
	StartSource string

	// Raft describes the Raft group as this node sees it.
	Raft func() status.RaftStatus
	// LastReport is the latest report of this node's agent.
	LastReport func() state.Report
	// Push sends a new assignment to a node immediately. It does not block.
	Push func(node string, a state.Assignment)
	// PushPause sends the pause state to all agents and waits for their acknowledgement.
	PushPause func(ctx context.Context)
	// KeyFile returns the CA and the password keys of this host's cluster key file, or zero values if it has none. The
	// last key is the current one.
	KeyFile func() (ca state.DerivedCA, passwordKeys []string)
}

// Services handle requests for the duration of one cluster membership. They are safe for concurrent use.
type Services struct {
	Status     *StatusService
	Events     *EventService
	Page       *PageService
	Spec       *SpecService
	History    *HistoryService
	Source     *SourceService
	Nodes      *NodeService
	Runs       *RunService
	Pause      *PauseService
	Operations *OperationService
	Failover   *FailoverService
	Upgrades   *UpgradeService
	Backups    *BackupService
	Jobs       *JobService
	Restore    *RestoreService
	Tokens     *TokenService
	Secrets    *SecretService
	Logs       *LogService
	Sessions   *SessionService
	Activity   *ActivityService
	Notify     *NotifyService

	// Planner and SpecFile have no routes. They serve the Git source and the nodes that watch a spec file.
	Planner  *Planner
	SpecFile *SpecFileService
	// Core is for the services of the optional features.
	Core Core
}

// New creates the services. Each receives only the dependencies that it uses, which may include services before it.
func New(c Config) Services {
	var s Services
	hosts := &hostChecker{
		store: c.Store, leader: c.Leader, callCheckHost: c.Calls.CheckHost, callPrimaryOnly: c.Calls.PrimaryOnly,
	}
	catalog := &catalog{store: c.Store, leader: c.Leader, repositories: c.Repositories}
	s.Planner = &Planner{
		store: c.Store, leader: c.Leader, gitSource: c.GitSource, hosts: hosts, callTryStart: c.Calls.TryStart,
	}

	s.Status = &StatusService{
		store: c.Store, leader: c.Leader, notifier: c.Notifier, gitSource: c.GitSource, raft: c.Raft,
		lastReport: c.LastReport, callFindDrift: c.Calls.FindDrift, callCheckLinks: c.Calls.CheckLinks,
		callCurrentReport: c.Calls.CurrentReport,
	}
	s.Events = &EventService{store: c.Store}
	s.History = &HistoryService{store: c.Store}
	s.Tokens = &TokenService{store: c.Store}
	s.Logs = &LogService{
		store: c.Store, status: s.Status, callReadAudit: c.Calls.ReadAudit, callReadLogs: c.Calls.ReadLogs,
		callSetLogLevel: c.Calls.SetLogLevel,
	}
	s.Sessions = &SessionService{
		store: c.Store, callReadSessions: c.Calls.ReadSessions, callSignalSession: c.Calls.SignalSession,
		callRecentWork: c.Calls.RecentWork,
	}
	s.Activity = &ActivityService{
		store: c.Store, status: s.Status, callLoadPoints: c.Calls.LoadPoints, callTopStatements: c.Calls.TopStatements,
		callSizes: c.Calls.Sizes, callReadSessions: c.Calls.ReadSessions,
	}
	s.Notify = &NotifyService{store: c.Store, notifier: c.Notifier, raft: c.Raft}
	s.Pause = &PauseService{store: c.Store, leader: c.Leader, push: c.Push, pushPause: c.PushPause}

	s.Spec = &SpecService{
		store: c.Store, leader: c.Leader, startSpec: c.StartSpec, startSource: c.StartSource, planner: s.Planner,
	}
	s.SpecFile = &SpecFileService{store: c.Store, leader: c.Leader, planner: s.Planner, specs: s.Spec}
	s.Source = &SourceService{store: c.Store, leader: c.Leader, gitSource: c.GitSource, hosts: hosts}
	s.Nodes = &NodeService{
		store: c.Store, leader: c.Leader, specs: s.Spec, callRemoveKept: c.Calls.RemoveKept,
		callCheckLinks: c.Calls.CheckLinks,
	}

	s.Operations = &OperationService{store: c.Store, leader: c.Leader, push: c.Push}
	s.Secrets = &SecretService{store: c.Store, leader: c.Leader, keyFile: c.KeyFile, operations: s.Operations}
	s.Failover = &FailoverService{
		store: c.Store, leader: c.Leader, hosts: hosts, operations: s.Operations, callCheckLinks: c.Calls.CheckLinks,
	}
	s.Upgrades = &UpgradeService{
		store: c.Store, leader: c.Leader, operations: s.Operations, failover: s.Failover,
		callCheckUpgrade: c.Calls.CheckUpgrade,
	}

	s.Backups = &BackupService{
		store: c.Store, repositories: c.Repositories, catalog: catalog, callCheckClaim: c.Calls.CheckClaim,
	}
	s.Jobs = &JobService{store: c.Store, leader: c.Leader, repositories: c.Repositories, catalog: catalog}
	s.Core = Core{Store: c.Store, Leader: c.Leader, jobs: s.Jobs, catalog: catalog}
	s.Restore = &RestoreService{
		store: c.Store, leader: c.Leader, repositories: c.Repositories, catalog: catalog, operations: s.Operations,
		callCheckRestore: c.Calls.CheckRestore, callSwitchWAL: c.Calls.SwitchWAL, callStoreLostWAL: c.Calls.StoreLostWAL,
	}

	s.Runs = &RunService{
		store: c.Store, leader: c.Leader, repositories: c.Repositories, push: c.Push, restore: s.Restore,
	}
	s.Page = &PageService{
		store: c.Store, leader: c.Leader, gitSource: c.GitSource, startSpec: c.StartSpec, raft: c.Raft,
		status: s.Status, specs: s.Spec, failover: s.Failover, jobs: s.Jobs, backups: s.Backups, hosts: hosts,
	}
	return s
}

// Backend returns the services that have routes. The caller must set Daemon and Health, which concern a single ramd,
// and the services of the optional features.
func (s Services) Backend() api.Backend {
	return api.Backend{
		Status:     s.Status,
		Events:     s.Events,
		Page:       s.Page,
		Spec:       s.Spec,
		History:    s.History,
		Source:     s.Source,
		Nodes:      s.Nodes,
		Runs:       s.Runs,
		Pause:      s.Pause,
		Operations: s.Operations,
		Failover:   s.Failover,
		Upgrades:   s.Upgrades,
		Backups:    s.Backups,
		Jobs:       s.Jobs,
		Restore:    s.Restore,
		Tokens:     s.Tokens,
		Secrets:    s.Secrets,
		Logs:       s.Logs,
		Sessions:   s.Sessions,
		Activity:   s.Activity,
		Notify:     s.Notify,
	}
}
