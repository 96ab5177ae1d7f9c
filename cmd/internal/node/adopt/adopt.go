// Package adopt is the host side of an adoption (reconcile/operation/adopt). It restarts a server that ram did not
// start, under the guard and with ram's configuration, and restores the previous configuration if that fails.
package adopt

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/outside"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// Host provides the regular operations on the local server that an adoption builds on.
type Host interface {
	// CheckRestart returns why the server would not start with an assignment, or an empty string.
	CheckRestart(ctx context.Context, a state.Assignment) string
	// CheckLease returns an error unless the node holds the primary's lease of a term.
	CheckLease(term uint64) error
	// CreateRoles creates ram's roles on a running primary.
	CreateRoles(ctx context.Context) error
	WriteSecretFiles(a state.Assignment) error
	// WriteConfig writes the configuration files of a stopped server.
	WriteConfig(a state.Assignment) error
	// Start starts the server under the guard.
	Start(ctx context.Context, a state.Assignment) error
}

// Server is a server that is being adopted. Only the agent's goroutine may use it.
type Server struct {
	Instance *instance.Instance
	Host     Host
	Log      zerolog.Logger
}

// Execute carries out an action. For most actions it only calls ordinary, which executes the action as on a server that
// is not being adopted.
func (s Server) Execute(ctx context.Context, a state.Assignment, action nodeplan.Action, ordinary func() error) error {
	switch action.Kind {
	case nodeplan.ActAdopt:
		return s.adopt(ctx, a)
	case nodeplan.ActRollBack:
		return s.rollBack(ctx)
	case nodeplan.ActWrite:
		return s.rollBackIfStopped(ctx, a, ordinary())
	case nodeplan.ActStart:
		return s.start(ctx, a)
	}
	return ordinary()
}

// Original describes a server before its adoption. It is stored on disk for a rollback or a later release.
type Original struct {
	// Server describes the original process. Files are the names of its configuration files in the data directory.
	Server outside.Server `json:"server"`
	Files  []string       `json:"files"`
	// ConfigFile is the path of its postgresql.conf. Configured names the settings that came from files or the command
	// line.
	ConfigFile string   `json:"config_file,omitempty"`
	Configured []string `json:"configured,omitempty"`
	// StartedBy is the Debian cluster, if the host started the server at boot. A rollback re-enables that.
	StartedBy outside.DebianCluster `json:"started_by,omitzero"`
	// PIDFile is the server's external_pid_file, which Debian's tools use to detect the running server. ram keeps the
	// setting.
	PIDFile string `json:"pid_file,omitempty"`
	// Conninfo and Slot are the primary_conninfo and primary_slot_name of a standby.
	Conninfo string `json:"conninfo,omitempty"`
	Slot     string `json:"slot,omitempty"`
	// Adopted is set before the node reports the assignment as applied. From then on the adoption is never rolled back.
	Adopted bool `json:"adopted,omitempty"`
	// Failed is the reason why the server did not start with ramd's configuration, and Run is the state.Adoption.Run of
	// that attempt. RolledBack is set once the rollback is complete.
	Failed     string `json:"failed,omitempty"`
	RolledBack bool   `json:"rolled_back,omitempty"`
	Run        uint64 `json:"run,omitempty"`
	// Manager and ManagerStopped were written only by ram 0.2 and earlier.
	Manager        *outside.Manager `json:"manager,omitempty"`
	ManagerStopped bool             `json:"manager_stopped,omitempty"`
}

// OriginalFile is the name of the state file that contains an [Original].
const OriginalFile = "former-server.json"

// ReadOriginal reads OriginalFile. known is false if ram has never tried to adopt the server. It returns an error if the
// file cannot be read or decoded.
func ReadOriginal(inst *instance.Instance) (original Original, known bool, err error) {
	known, err = inst.Data.State.Read(OriginalFile, &original)
	return original, known, err
}

// Observe adds the state of the adoption to an observation. The assignment must have an adoption.
func Observe(inst *instance.Instance, a state.Assignment, observed *nodeplan.HostState) error {
	original, _, err := ReadOriginal(inst)
	if err != nil {
		return err
	}
	observed.AdoptionFailed, observed.RolledBack = original.failureFor(*a.Adoption())
	// A primary that is to be replaced by a standby starts again if it has WAL that no other server would archive.
	if a.StepsDown() && observed.Server.State == pg.ServerStopped {
		unarchived, err := inst.Data.WAL.Unarchived()
		observed.Unarchived = unarchived > 0
		return err
	}
	return nil
}

// failureFor returns the reason why the server did not start, and whether the rollback is complete. It returns zero
// values once the rollback is complete and the assignment belongs to a later run, which retries the adoption.
func (o Original) failureFor(wanted state.Adoption) (reason string, rolledBack bool) {
	if o.RolledBack && wanted.Run > o.Run {
		return "", false
	}
	return o.Failed, o.RolledBack
}

// adopt restarts an externally started server on its existing data, under a guard and with ramd's configuration. All
// preparation is done before clients are affected. If ramd is killed midway, the regular actions resume the work: once
// the data directory has ramd's marker, the server counts as one that was started without a guard.
func (s Server) adopt(ctx context.Context, a state.Assignment) error {
	original, found, err := s.inspectOutside(ctx, a)
	if err != nil {
		return err
	}
	reason := s.Host.CheckRestart(ctx, a)
	if err := instance.CheckPort(a.Server.Host, a.Server.Port, s.Instance.DataDir()); err != nil && reason == "" {
		reason = err.Error()
	}
	if reason != "" {
		return fmt.Errorf("PostgreSQL was not stopped, because it would not start again: %s", reason)
	}
	if a.Role() == state.RolePrimary {
		if err := s.Host.CreateRoles(ctx); err != nil {
			return err
		}
		if found.Archives() {
			if err := awaitArchived(ctx, s.Instance); err != nil {
				return err
			}
		}
	}
	if err := s.Host.WriteSecretFiles(a); err != nil {
		return err
	}
	if err := s.Instance.Replication.PrepareShutdown(ctx, stopTimeout); err != nil {
		return err
	}
	if a.Role() == state.RolePrimary {
		if err := s.Host.CheckLease(a.Term); err != nil {
			return err
		}
	}
	if err := s.checkRole(ctx, a); err != nil {
		return err
	}
	if err := s.Instance.Data.State.Write(OriginalFile, original); err != nil {
		return err
	}
	if err := original.StartedBy.Disable(s.Instance.SystemUser()); err != nil {
		return fmt.Errorf("PostgreSQL was not stopped, because the host would start it at boot, outside of ram: %w", err)
	}
	// From here on the server will be restarted, by the next ramd if necessary.
	if err := s.Instance.Data.Adoption.Adopt(original.Files, a.Data.Generation); err != nil {
		return errors.Join(err, original.StartedBy.Enable(s.Instance.SystemUser()))
	}
	s.Log.Info().Int("pid", original.Server.PID).Msg("adopting PostgreSQL: stopping the server that ramd did not start")
	// With a committed context, a pause of the cluster cannot leave the server stopped.
	return s.restart(agent.Committed(ctx), a)
}

// stopTimeout is how long a checkpoint or the fast shutdown of the server may make no progress.
const stopTimeout = time.Minute

// restart restarts a server with ramd's configuration for the first time.
func (s Server) restart(ctx context.Context, a state.Assignment) error {
	if err := s.Instance.Process.Stop(ctx, guard.Fast, stopTimeout); err != nil {
		return err
	}
	if a.StepsDown() {
		// Such a primary stays stopped, so that a standby can replace it.
		return nil // the next step depends on the WAL that the server left unarchived
	}
	if err := s.Host.WriteConfig(a); err != nil {
		return s.rollBackIfStopped(ctx, a, err)
	}
	return s.start(ctx, a)
}

// start starts the server. If that fails during the adoption, it rolls back to the previous configuration.
func (s Server) start(ctx context.Context, a state.Assignment) error {
	return s.rollBackIfStopped(ctx, a, s.Host.Start(ctx, a))
}

// checkRole returns an error if the server was promoted or demoted since the agent observed it, which may be a minute
// ago.
func (s Server) checkRole(ctx context.Context, a state.Assignment) (err error) {
	var now nodeplan.HostState
	now.Data, err = s.Instance.Data.Inspect(ctx)
	if err != nil {
		return err
	}
	now.Server, err = s.Instance.Monitor.Probe(ctx, nil)
	if err != nil {
		return err
	}
	if reason := nodeplan.OtherRole(a, now); reason != "" {
		return errors.New(reason)
	}
	return nil
}

// inspectOutside collects the facts about a running server that are needed later. It returns an error if another tool
// would start or stop the server.
func (s Server) inspectOutside(ctx context.Context, a state.Assignment) (original Original, found pg.ExistingServer, err error) {
	server, runs := s.Instance.Sessions.ExternalServer()
	if !runs {
		return original, found, errors.New("PostgreSQL has exited: start it as you did before")
	}
	if found, err = ReadSettings(ctx, server, s.Instance.SystemUser(), a.Adoption().Superuser, a.Server.Version); err != nil {
		return original, found, err
	}
	if err := server.ReadCommand(s.Instance.DataDir(), found.Setting("config_file")); err != nil {
		return original, found, err
	}
	if blockers := outside.Blockers(ctx, s.Instance.SystemUser(), server, s.Instance.DataDir(), found); len(blockers) > 0 {
		return original, found, errors.New(blockers[0])
	}
	original = Original{
		Server: server, ConfigFile: found.Setting("config_file"),
		PIDFile: found.Setting("external_pid_file"), Slot: found.Setting("primary_slot_name"),
	}
	for _, setting := range found.Settings {
		if setting.Configured {
			original.Configured = append(original.Configured, setting.Name)
		}
	}
	if debian := outside.DebianClusterOf(original.ConfigFile); debian.StartsAtBoot(s.Instance.SystemUser()) {
		original.StartedBy = debian
	} else if before, _, err := ReadOriginal(s.Instance); err == nil && !before.RolledBack {
		original.StartedBy = before.StartedBy // ramd was killed after it had disabled the start at boot
	}
	if a.Role() == state.RoleStandby {
		original.Conninfo = outside.ConninfoWithName(found.Setting("primary_conninfo"), found.Setting("cluster_name"))
	}
	original.Files, err = s.Instance.Data.Conf.Names()
	return original, found, err
}

// rollBackIfStopped handles the result of an attempt to configure or start a server. If a failure during the adoption
// has left the server stopped, it restores the previous configuration and restarts the server with it. It returns the
// failure, joined with any error of the rollback.
func (s Server) rollBackIfStopped(ctx context.Context, a state.Assignment, failure error) error {
	if failure == nil || ctx.Err() != nil || !a.BeingAdopted() {
		return failure
	}
	if stillRuns := guard.Postmaster(s.Instance.DataDir()) != 0; stillRuns {
		return failure
	}
	original, known, err := ReadOriginal(s.Instance)
	if err != nil || !known || original.Adopted {
		return errors.Join(failure, err)
	}
	original.Failed, original.Run = strings.Join(strings.Fields(failure.Error()), " "), a.Adoption().Run
	if err := s.Instance.Data.State.Write(OriginalFile, original); err != nil {
		return errors.Join(failure, err)
	}
	return errors.Join(failure, s.rollBack(context.WithoutCancel(ctx)))
}

// rollbackTimeout is how long a server may take to start with its previous configuration before the agent reports the
// delay.
const rollbackTimeout = 10 * time.Second

// rollBack rolls back an adoption and starts the server as it ran before. After an error the server is not running yet,
// and the call must be retried.
func (s Server) rollBack(ctx context.Context) error {
	original, _, err := ReadOriginal(s.Instance)
	if err != nil {
		return err
	}
	if _, runs := s.Instance.Sessions.ExternalServer(); !runs { // an interrupted call may have started the server
		if err := s.Instance.Data.Adoption.RollBack(original.Files); err != nil {
			return fmt.Errorf("restore the configuration files of PostgreSQL: %w", err)
		}
		s.Log.Warn().Str("reason", original.Failed).
			Msg("PostgreSQL did not start with the configuration of the spec: rolling back to its previous configuration")
		if err := original.Server.Start(ctx, s.Instance.SystemUser(), s.Instance.DataDir()); err != nil {
			return err
		}
	}
	if err := original.StartedBy.Enable(s.Instance.SystemUser()); err != nil {
		original.Failed += fmt.Sprintf("; the host will not start PostgreSQL at the next boot (%v): set start.conf to auto", err)
	}
	if _, err := original.Server.AwaitReady(ctx, s.Instance.SystemUser(), s.Instance.DataDir(),
		s.Instance.Sessions.ExternalServer, rollbackTimeout); err != nil {
		return fmt.Errorf("with its previous configuration: %w", err)
	}
	original.RolledBack = true
	return s.Instance.Data.State.Write(OriginalFile, original)
}

// Confirm records that a server runs as assigned, after which its adoption is never rolled back. Confirm must succeed
// before the assignment is reported to the leader as applied, because another node can then become the primary.
func Confirm(inst *instance.Instance, a state.Assignment) error {
	if a.Adoption() == nil {
		return nil
	}
	original, known, err := ReadOriginal(inst)
	if err != nil || !known || original.Adopted {
		return err
	}
	original.Adopted = true
	return inst.Data.State.Write(OriginalFile, original)
}

// ReadSettings reads the settings and the valid pg_hba.conf rules of a running server. It returns an error if it cannot
// log in as role or a query fails.
func ReadSettings(
	ctx context.Context, server outside.Server, as sysuser.User, role string, major int,
) (found pg.ExistingServer, err error) {
	login := server.Login(as, role, major)
	// The settings of ramd's usual sessions would hide the server's own values.
	login.Plain = true
	conn, err := login.Connect(ctx)
	if err != nil {
		return found, err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	found.Settings, err = outside.Settings(ctx, conn)
	if err != nil {
		return found, err
	}
	rules, err := session.HBARules(ctx, conn, major)
	for _, r := range rules {
		if r.Error == "" {
			found.HBA = append(found.HBA, r.Text)
		}
	}
	return found, err
}

// unarchivedTimeout is how long an adoption waits for the server to archive its WAL before stopping it. Otherwise the
// clean shutdown would archive that WAL while clients wait.
const unarchivedTimeout = time.Minute

// awaitArchived waits until the server has archived its WAL.
func awaitArchived(ctx context.Context, inst *instance.Instance) error {
	var waiting int
	var err error
	ended := clock.PollFor(ctx, unarchivedTimeout, 100*time.Millisecond, func() bool {
		waiting, err = inst.Data.WAL.Unarchived()
		return err != nil || waiting == 0
	})
	if !ended {
		return fmt.Errorf("archive_command has yet to archive %s, for which clients would wait: "+
			"correct archive_command, and the adoption continues", state.Count(waiting, "WAL segment"))
	}
	return err
}
