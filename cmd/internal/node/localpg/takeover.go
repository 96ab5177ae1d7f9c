package localpg

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/outside"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// outsideRole returns the role with which ramd logs in to a server that it is to take over. It is empty if the spec has no such
// server: ramd then leaves strangers alone.
func (m *Manager) outsideRole() string {
	if given := m.repositories.Record().Assignments[m.node].Release; given != nil {
		return given.Superuser
	}
	if existing := m.existing(); existing != nil {
		return existing.Superuser
	}
	return ""
}

// formerServer is kept on disk while a server is taken over, and afterwards for the way back.
type formerServer struct {
	// Server is how it ran before. Files are the names of its configuration files in the data directory.
	Server outside.Server `json:"server"`
	Files  []string       `json:"files"`
	// ConfigFile is its postgresql.conf, and Configured are the settings that it had from files and the command line.
	ConfigFile string   `json:"config_file,omitempty"`
	Configured []string `json:"configured,omitempty"`
	// StartedBy is set if the host started the server at boot. It does so again if the server is given back.
	StartedBy outside.DebianCluster `json:"started_by,omitzero"`
	// PIDFile is its external_pid_file, by which Debian's tools see that the server runs. It stays.
	PIDFile string `json:"pid_file,omitempty"`
	// Conninfo and Slot are those with which a standby found its primary.
	Conninfo string `json:"conninfo,omitempty"`
	Slot     string `json:"slot,omitempty"`
	// TakenOver is set before the leader hears that it runs as assigned. From then on it never gets its former configuration back.
	TakenOver bool `json:"taken_over,omitempty"`
	// Failed is why it did not start with ramd's configuration, in an attempt of Run (state.TakeOver). GivenBack is set once it has
	// run again as before.
	Failed    string `json:"failed,omitempty"`
	GivenBack bool   `json:"given_back,omitempty"`
	Run       uint64 `json:"run,omitempty"`
	// Manager is the paused Patroni or repmgrd that managed the server, and ManagerEnded is set once it has ended and cannot come back.
	Manager      *outside.Manager `json:"manager,omitempty"`
	ManagerEnded bool             `json:"manager_ended,omitempty"`
}

const formerServerFile = "former-server.json"

func readFormerServer(inst *instance.Instance) (former formerServer, known bool, err error) {
	known, err = inst.ReadState(formerServerFile, &former)
	return former, known, err
}

// takeOverFailure returns HostState.TakeOverFailed and HostState.GivenBack.
func takeOverFailure(inst *instance.Instance, a state.Assignment) (reason string, givenBack bool, err error) {
	if a.TakeOver == nil {
		return "", false, nil
	}
	former, _, err := readFormerServer(inst)
	reason, givenBack = former.failureFor(*a.TakeOver)
	return reason, givenBack, err
}

// failureFor returns why the server did not start, as long as that counts: an operator may want another attempt, but not before the
// server runs as it did, and not with the assignment that has failed. The new one comes a moment after the new run.
func (f formerServer) failureFor(wanted state.TakeOver) (reason string, givenBack bool) {
	if f.GivenBack && wanted.Run > f.Run {
		return "", false
	}
	return f.Failed, f.GivenBack
}

// takeOver restarts a server that somebody else has started, on its data, under a guard and with ramd's configuration. All that
// can be done before clients notice is done first. If ramd is killed on the way, the usual actions go on from what is there: once
// the data directory has ramd's marker, the server counts as one that was started without a guard.
func (m *Manager) takeOver(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	former, found, err := m.inspectOutside(ctx, inst, a)
	if err != nil {
		return err
	}
	reason := m.whyNotRestart(ctx, inst, a)
	if err := instance.CheckPort(a.Server.Host, a.Server.Port, inst.DataDir()); err != nil && reason == "" {
		reason = err.Error()
	}
	if reason != "" {
		return fmt.Errorf("PostgreSQL was not stopped, because it would not start again: %s", reason)
	}
	if a.Role == state.RolePrimary {
		rec := m.repositories.Record()
		if !rec.Formed() {
			return errNoSecrets
		}
		err := ensureNeeds(ctx, inst, rec)
		if err == nil && found.Archives() {
			err = awaitArchived(ctx, inst)
		}
		if err != nil {
			return err
		}
	}
	if err := m.writeSecretFiles(inst, a); err != nil {
		return err
	}
	if err := inst.PrepareShutdown(ctx); err != nil {
		return err
	}
	if a.Role == state.RolePrimary {
		if _, err := m.remainingLease(a.Term); err != nil {
			return err
		}
	}
	if err := m.checkRole(ctx, inst, a); err != nil {
		return err
	}
	if err := inst.WriteState(formerServerFile, former); err != nil {
		return err
	}
	if err := former.StartedBy.Disable(inst.SystemUser()); err != nil {
		return fmt.Errorf("PostgreSQL was not stopped, because the host would start it at boot, outside of ram: %w", err)
	}
	// From here on the server is restarted, also by another ramd.
	if err := inst.TakeOverData(former.Files, a.Generation); err != nil {
		return errors.Join(err, former.StartedBy.Enable(inst.SystemUser()))
	}
	m.log.Info().Int("pid", former.Server.PID).Msg("taking over PostgreSQL: stopping the server that ramd did not start")
	return m.restartTakenOver(agent.Committed(ctx), inst, a)
}

// restartTakenOver restarts a server with ramd's configuration for the first time.
func (m *Manager) restartTakenOver(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	stop := func() error { return inst.Stop(ctx, guard.Fast, stopTimeout) }
	if err := withoutManager(inst, replacesPrimary(a), stop); err != nil {
		return err
	}
	if a.MakesWay() {
		wakeManager(inst)
		return nil // what comes next depends on what the server has left behind
	}
	m.mu.Lock()
	observed := m.lastObserved
	m.mu.Unlock()
	observed.Server = pg.Server{State: pg.ServerStopped}
	if err := inst.WriteConfig(pgconf.FilesFor(a, m.configPaths(inst, a, observed))); err != nil {
		return m.giveBackIfStopped(ctx, inst, a, err)
	}
	return m.startTakenOver(ctx, inst, a, false) // clients were refused since the stop, and try again at once
}

// startTakenOver starts a server as start does. If that fails while it is taken over, it gets its former configuration back.
func (m *Manager) startTakenOver(ctx context.Context, inst *instance.Instance, a state.Assignment, holdsClients bool) error {
	if !replacesPrimary(a) {
		return m.giveBackIfStopped(ctx, inst, a, m.start(ctx, inst, a, holdsClients))
	}
	defer wakeManager(inst)
	err := holdManager(inst) // a ramd that was killed may not have done it
	if err == nil {
		err = m.start(ctx, inst, a, holdsClients)
	}
	if err != nil {
		return m.giveBackIfStopped(ctx, inst, a, err)
	}
	return m.endManager(ctx, inst)
}

// replacesPrimary reports whether an assignment takes over the primary of an existing cluster, which does not belong to ram yet.
func replacesPrimary(a state.Assignment) bool {
	return a.TakeOver != nil && a.SystemID == 0 && a.Role == state.RolePrimary
}

// checkRole returns an error if somebody has promoted the server, or made it a standby, since the agent observed it. That may be a
// minute ago.
func (m *Manager) checkRole(ctx context.Context, inst *instance.Instance, a state.Assignment) (err error) {
	var now nodeplan.HostState
	if now.Data, err = inst.Inspect(ctx); err != nil {
		return err
	}
	if now.Server, err = inst.Probe(ctx, nil); err != nil {
		return err
	}
	if reason := nodeplan.OtherRole(a, now); reason != "" {
		return errors.New(reason)
	}
	return nil
}

// inspectOutside reads from a running server what has to be known of it later. It returns an error if somebody else would start or
// stop the server.
func (m *Manager) inspectOutside(ctx context.Context, inst *instance.Instance, a state.Assignment) (former formerServer, found pg.ExistingServer, err error) {
	server, is := inst.Outside()
	if !is {
		return former, found, errors.New("PostgreSQL has ended: start it as you did before")
	}
	if found, err = look(ctx, server, inst.SystemUser(), a.TakeOver.Superuser, a.Server.Version); err != nil {
		return former, found, err
	}
	if err := server.ReadCommand(inst.DataDir(), found.Setting("config_file")); err != nil {
		return former, found, err
	}
	if owners := outside.Owners(ctx, inst.SystemUser(), server, inst.DataDir(), found); len(owners) > 0 {
		return former, found, errors.New(owners[0])
	}
	former = formerServer{Server: server, ConfigFile: found.Setting("config_file"), PIDFile: found.Setting("external_pid_file"), Slot: found.Setting("primary_slot_name")}
	for _, s := range found.Settings {
		if s.Configured {
			former.Configured = append(former.Configured, s.Name)
		}
	}
	if debian := outside.DebianClusterOf(former.ConfigFile); debian.StartsAtBoot(inst.SystemUser()) {
		former.StartedBy = debian
	} else if before, _, err := readFormerServer(inst); err == nil && !before.GivenBack {
		former.StartedBy = before.StartedBy // ramd was killed after it had changed that
	}
	if manager, manages := outside.FindManager(inst.SystemUser(), inst.DataDir()); manages {
		former.Manager = &manager
	}
	if a.Role == state.RoleStandby {
		former.Conninfo = outside.ConninfoWithName(found.Setting("primary_conninfo"), found.Setting("cluster_name"))
	}
	former.Files, err = inst.ConfigNames()
	return former, found, err
}

// giveBackIfStopped is called when ramd has tried to bring up a server. If that failed while the server is taken over, whatever the
// reason, the server gets its former configuration back and runs as before. It returns the failure.
func (m *Manager) giveBackIfStopped(ctx context.Context, inst *instance.Instance, a state.Assignment, failure error) error {
	if failure == nil || ctx.Err() != nil || a.TakeOver == nil || a.SystemID != 0 || guard.Postmaster(inst.DataDir()) != 0 {
		return failure
	}
	former, known, err := readFormerServer(inst)
	if err != nil || !known || former.TakenOver {
		return errors.Join(failure, err)
	}
	former.Failed, former.Run = strings.Join(strings.Fields(failure.Error()), " "), a.TakeOver.Run
	if err := inst.WriteState(formerServerFile, former); err != nil {
		return errors.Join(failure, err)
	}
	return errors.Join(failure, m.giveBack(context.WithoutCancel(ctx), inst))
}

// giveBackTimeout is how long a server may take to come up with its former configuration before the agent reports that it waits.
const giveBackTimeout = 10 * time.Second

// giveBack starts a server again as it was before ramd tried to take it over. An error means that it does not run yet, and that
// giveBack has to be called again.
func (m *Manager) giveBack(ctx context.Context, inst *instance.Instance) error {
	former, _, err := readFormerServer(inst)
	if err != nil {
		return err
	}
	if _, runs := inst.Outside(); !runs { // an interrupted call may have started it
		if err := inst.GiveBackData(former.Files); err != nil {
			return fmt.Errorf("put back the configuration files of PostgreSQL: %w", err)
		}
		m.log.Warn().Str("reason", former.Failed).Msg("PostgreSQL did not start with the configuration of the spec: starting it as it was before")
		if err := former.Server.Start(ctx, inst.SystemUser(), inst.DataDir()); err != nil {
			return err
		}
	}
	if err := former.StartedBy.Enable(inst.SystemUser()); err != nil {
		m.log.Error().Err(err).Msg("the host does not start PostgreSQL at the next boot: write auto into start.conf")
	}
	wakeManager(inst)
	if _, err := former.Server.AwaitReady(ctx, inst.SystemUser(), inst.DataDir(), inst.Outside, giveBackTimeout); err != nil {
		return fmt.Errorf("with its former configuration: %w", err)
	}
	former.GivenBack = true
	return inst.WriteState(formerServerFile, former)
}

// keepTakenOver notes that a server runs as assigned, so that it never gets its former configuration back. Only after that may the
// leader hear of it: from then on another node can become the primary.
func keepTakenOver(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	if a.TakeOver == nil {
		return nil
	}
	former, known, err := readFormerServer(inst)
	if err != nil || !known || former.TakenOver {
		return err
	}
	if manager, runs := outside.FindManager(inst.SystemUser(), inst.DataDir()); runs && a.Role == state.RoleStandby {
		if err := manager.AwaitPaused(ctx, inst.ConnectTo); err != nil {
			return err
		}
	}
	former.TakenOver = true
	return inst.WriteState(formerServerFile, former)
}

// tryTakeOver finds out whether a running server can be taken over, and what that changes there.
func (h *hostCheck) tryTakeOver(ctx context.Context, m *Manager, c *spec.Cluster, as program.User, dir *datadir.Dir) {
	existing := state.ExistingData(c)
	if existing == nil || h.Data.State != pg.DirCluster || h.Data.SystemID != existing.SystemID {
		return
	}
	const object, attribute = "bootstrap", "existing.system_identifier"
	server, runs := outside.Find(as, dir.Path)
	switch {
	case runs && server.SocketDir == dir.SocketDir(), !runs && h.Data.Generation > 0:
		return // it is ram's already
	case !runs && h.Data.BackupLabel && m.repositories.Record().SystemID != 0:
		return // a base backup for a new standby
	case !runs:
		h.add(fmt.Errorf("PostgreSQL does not run on %s: start it as you did before, because ram takes over running servers", dir.Path), object, attribute)
		return
	case server.SocketDir == "":
		h.add(errors.New("PostgreSQL has no Unix socket, through which ramd logs in: set unix_socket_directories, and restart it"), object, attribute)
		return
	}
	found, err := look(ctx, server, as, existing.Superuser, c.Postgres.Version)
	if err != nil {
		h.add(fmt.Errorf("ramd cannot log in to the running PostgreSQL as role %s, through the socket in %s and as system user %s: %w; let it in (a line such as local all %[1]s peer in pg_hba.conf), or name another role as superuser",
			existing.Superuser, server.SocketDir, as.Name, err), object, "existing.superuser")
		return
	}
	for _, text := range outside.Owners(ctx, as, server, dir.Path, found) {
		h.add(errors.New(text), object, attribute)
	}
	if found.Files, err = dir.ConfigNames(); err == nil && found.Archives() {
		found.Unarchived, err = dir.Unarchived()
	}
	h.add(err, object, attribute)
	if manager, manages := outside.FindManager(as, dir.Path); manages {
		found.Manager = manager.String()
	}
	if server.ReadCommand(dir.Path, found.Setting("config_file")) == nil && found.Setting("logging_collector") != "on" {
		found.Log, found.NextLog = server.Log, instance.LogFileIn(m.stateDir)
	}
	found.Environment = server.Variables()
	if h.Data.Standby {
		found.Application = outside.ApplicationName(found.Setting("primary_conninfo"), found.Setting("cluster_name"))
	}
	if debian := outside.DebianClusterOf(found.Setting("config_file")); debian.StartsAtBoot(as) {
		found.StartConf = debian.StartConf()
	}
	found.KeptIn = dir.FormerConfigDir()
	found.Settings = slices.DeleteFunc(found.Settings, func(s pg.RunningSetting) bool { return s.Name == "primary_conninfo" }) // it may have a password
	h.Existing = &found
}

// look reads the settings of a running server, and whom it lets in.
func look(ctx context.Context, server outside.Server, as program.User, role string, major int) (found pg.ExistingServer, err error) {
	login := server.Login(as, role, major)
	login.Plain = true
	conn, err := login.Connect(ctx)
	if err != nil {
		return found, err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	if found.Settings, err = outside.Settings(ctx, conn); err != nil {
		return found, err
	}
	rules, err := outside.HBARules(ctx, conn, major)
	for _, r := range rules {
		if r.Error == "" {
			found.HBA = append(found.HBA, r.Text)
		}
	}
	return found, err
}
