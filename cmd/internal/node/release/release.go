package release

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/cmd/internal/node/adopt"
	"github.com/ramhq/ram/cmd/internal/node/archive"
	"github.com/ramhq/ram/cmd/internal/node/control"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/roles"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/outside"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// State is the state of this server's release. It is saved before the server is stopped, and kept until ramd is
// removed. It holds all inputs of the remaining steps, so that the next ramd can resume the release.
type State struct {
	// Cluster is the ID of the cluster to which the server belonged.
	Cluster string `json:"cluster"`
	// Files are the configuration files of the server.
	Files []outside.ConfigFile `json:"files"`
	// Debian is the Debian cluster (see pg_ctlcluster) that runs the server. If it is zero, Server is started directly.
	Debian outside.DebianCluster `json:"debian,omitzero"`
	Server outside.Server        `json:"server"`
	// Patroni is the path of the Patroni configuration file. It is empty unless the server is released to Patroni.
	Patroni string `json:"patroni,omitempty"`
	// Done is set once the server is running and all of ram's objects are removed. ramd then no longer touches the
	// server.
	Done bool `json:"done,omitempty"`
	// Failed is the reason why the server did not start without ram, and Run is the state.Release.Run of that attempt.
	Failed string `json:"failed,omitempty"`
	Run    uint64 `json:"run,omitempty"`
}

const releasedName = "released.json"

// RunsAs describes how the released server is run: the path of its Patroni configuration, its systemd unit, or its
// command line.
func (r State) RunsAs() string {
	if r.Patroni != "" {
		return r.Patroni
	}
	if r.Debian != (outside.DebianCluster{}) {
		return r.Debian.Unit()
	}
	return strings.Join(r.Server.Args, " ")
}

// Releaser hands the server over to the host or to Patroni.
type Releaser struct {
	env       local.Environment
	latest    *local.Latest
	lease     *local.Lease
	passwords *roles.PasswordKeeper
	control   *control.Controller
	archive   *archive.Archive
}

// Config is the argument of New. All fields are required.
type Config struct {
	Latest    *local.Latest
	Lease     *local.Lease
	Passwords *roles.PasswordKeeper
	Control   *control.Controller
	Archive   *archive.Archive
}

// New returns the Releaser of the local server.
func New(env local.Environment, c Config) *Releaser {
	return &Releaser{
		env: env, latest: c.Latest, lease: c.Lease, passwords: c.Passwords, control: c.Control, archive: c.Archive,
	}
}

// ReadState returns the saved state of the release. known is false if none was saved for this cluster.
func (rl *Releaser) ReadState(inst *instance.Instance) (r State, known bool, err error) {
	known, err = inst.Data.State.Read(releasedName, &r)
	if r.Cluster != rl.env.Record().ClusterID {
		return State{}, false, err
	}
	return r, known, err
}

// Release restarts the server without a guard, with a configuration that needs no ramd, and removes ram's roles, slots
// and files. It can be resumed after an interruption at any point.
func (rl *Releaser) Release(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	r, known, err := rl.ReadState(inst)
	if err != nil {
		return err
	}
	// The first attempt and each retry after a rollback begin with a running server, and prepare the release again.
	if !known || r.Failed != "" {
		if r, err = rl.prepareRelease(ctx, inst, a); err != nil {
			return fmt.Errorf("PostgreSQL was not stopped: %w", err)
		}
		if err = inst.Data.State.Write(releasedName, r); err != nil {
			return err
		}
	}
	conn, err := rl.startReleased(ctx, inst, a, &r)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	if err := removeOwn(ctx, conn, a, rl.env.Record().Spec); err != nil {
		return err
	}
	if r.Patroni != "" && a.Role() == state.RolePrimary {
		if _, err := conn.Exec(ctx, allowRewind); err != nil {
			return fmt.Errorf("grant role %s the privileges for pg_rewind: %w", state.StandbyRole, err)
		}
	}
	// Only now is the backlog final. The server already accepts writes again.
	if a.Role() == state.RolePrimary {
		if err := rl.archive.Drain(ctx); err != nil {
			return fmt.Errorf("PostgreSQL runs without ram, but a destination lacks WAL: %w; remove the cause, or stop "+
				"ramd and take a new backup for that destination", err)
		}
	}
	if err := r.removeOthers(inst); err != nil {
		return err
	}
	r.Done = true
	return inst.Data.State.Write(releasedName, r)
}

// releasedStartTimeout limits one wait for the server to become ready.
const releasedStartTimeout = time.Minute

// startReleased restarts the server without ram, if not done yet, and opens a session. If the server does not start,
// the release is rolled back.
func (rl *Releaser) startReleased(
	ctx context.Context, inst *instance.Instance, a state.Assignment, r *State,
) (*pgx.Conn, error) {
	// An external server is one that runs without ram, so an earlier call has already restarted it.
	if _, external := inst.Sessions.ExternalServer(); !external {
		if a.Role() == state.RolePrimary {
			// Like any start of a primary, this one needs a lease, and uses up the leader's permission to start (S4).
			if _, err := rl.lease.RemainingFor(a.Term); err != nil {
				return nil, err
			}
			if err := inst.History.RecordStart(a.Serial, a.Grant.Timeline); err != nil {
				return nil, err
			}
		}
		// From here on, a pause of the cluster cannot leave the server stopped.
		ctx = agent.Committed(ctx)
		if err := inst.Process.Stop(ctx, guard.Fast, control.StopTimeout); err != nil && !errors.Is(err, guard.ErrNotRunning) {
			return nil, err
		}
		rl.env.Log.Info().Str("as", r.RunsAs()).Msg("releasing PostgreSQL: starting it without ram")
		if err := r.start(ctx, inst); err != nil {
			return nil, rl.failedStart(ctx, inst, a, r, err)
		}
	}
	user := inst.SystemUser()
	server, err := r.Server.AwaitReady(ctx, user, inst.DataDir(), inst.Sessions.ExternalServer, releasedStartTimeout)
	if err != nil {
		return nil, rl.failedStart(ctx, inst, a, r, err)
	}
	conn, err := server.Login(user, a.Release().Superuser, a.Server.Version).Connect(ctx)
	if err != nil {
		return nil, rl.failedStart(ctx, inst, a, r, err)
	}
	return conn, nil
}

// failedStart returns the error for a released server that accepts no session. It rolls the release back unless the
// server runs.
func (rl *Releaser) failedStart(
	ctx context.Context, inst *instance.Instance, a state.Assignment, r *State, err error,
) error {
	rejected := new(pgconn.PgError)
	if _, runs := inst.Sessions.ExternalServer(); !runs {
		return errors.Join(err, rl.rollBack(ctx, inst, a, *r, err))
	} else if errors.As(err, &rejected) && strings.HasPrefix(rejected.Code, "28") { // invalid authorization
		return fmt.Errorf("PostgreSQL runs without ram, and rejects logins of role %s on its Unix socket: %w",
			a.Release().Superuser, err)
	}
	return fmt.Errorf("PostgreSQL runs without ram, which has yet to remove its roles, slots and files there: %w", err)
}

// start starts the server as the host would. The files that ramd needs for a rollback are kept until the server runs.
func (r *State) start(ctx context.Context, inst *instance.Instance) error {
	as := inst.SystemUser()
	for _, file := range r.Files {
		if err := file.Write(as); err != nil {
			return err
		}
	}
	if r.Debian != (outside.DebianCluster{}) {
		return r.Debian.Start(ctx, as)
	}
	return r.Server.Start(ctx, as, inst.DataDir())
}

// rollBack restarts the server with ramd's configuration after it failed to start without ram.
func (rl *Releaser) rollBack(
	ctx context.Context, inst *instance.Instance, a state.Assignment, r State, failure error,
) error {
	if ctx.Err() != nil {
		return nil // ramd is exiting or the cluster was paused; the release resumes later
	}
	rl.env.Log.Error().Err(failure).Msg("PostgreSQL does not start without ram: starting it again as before")
	rl.archive.Resume()
	if r.Debian != (outside.DebianCluster{}) {
		if err := r.Debian.Disable(inst.SystemUser()); err != nil {
			failure = fmt.Errorf("%w; the host may start PostgreSQL at the next boot, outside of ram (%w): "+
				"set start.conf to disabled", failure, err)
		}
	}
	for _, file := range r.Files { // files in the data directory are rewritten below
		if err := file.Restore(inst.SystemUser()); err != nil {
			failure = fmt.Errorf("%w; %s could not be restored (%w): check its content", failure, file.Path, err)
		}
	}
	r.Failed, r.Run = strings.Join(strings.Fields(failure.Error()), " "), a.Release().Run
	if err := inst.Data.State.Write(releasedName, r); err != nil {
		return err
	}
	if err := inst.Data.Conf.Write(pgconf.FilesFor(a, rl.env.FixedConfigPaths(inst))); err != nil {
		return err
	}
	return rl.control.Start(ctx, inst, a)
}

// removeOthers removes unused configuration files from the data directory. The user's own files are kept. Content that
// the release has overwritten is saved with the suffix .before-ram, and ram's own files are removed.
func (r State) removeOthers(inst *instance.Instance) error {
	as := inst.SystemUser()
	for _, file := range r.Files {
		if err := file.SaveReplaced(as); err != nil {
			return err
		}
	}
	names, err := inst.Data.Conf.Names()
	if err != nil {
		return err
	}
	paths, err := as.PathsWithPrefix(filepath.Join(inst.DataDir(), "ram."))
	for _, name := range names {
		path := filepath.Join(inst.DataDir(), name)
		if slices.ContainsFunc(r.Files, func(f outside.ConfigFile) bool { return f.Path == path }) {
			continue
		}
		previous, _ := inst.Data.Adoption.OriginalConfig(path) // the user may have left a file there without using it
		if restored := as.Copy(previous, path); errors.Is(restored, fs.ErrNotExist) {
			paths = append(paths, path)
		} else {
			err = errors.Join(err, restored)
		}
	}
	if r.Patroni != "" {
		previous := filepath.Join(inst.DataDir(), "patroni.dynamic.json") // this file would override r.Patroni
		err = errors.Join(err, keepBeside(as, previous))
	}
	for _, path := range paths {
		if removed := as.Remove(path); !errors.Is(removed, fs.ErrNotExist) {
			err = errors.Join(err, removed)
		}
	}
	return err
}

// prepareRelease determines, while the server is running, how to start and configure it without ram.
func (rl *Releaser) prepareRelease(
	ctx context.Context, inst *instance.Instance, a state.Assignment,
) (r State, err error) {
	r.Cluster = rl.env.Record().ClusterID
	c := rl.env.Record().Spec
	secrets, ok := rl.passwords.Secrets()
	if !ok {
		return r, roles.ErrNoSecrets
	}
	if err := inst.Roles.CheckSuperuser(ctx, a.Release().Superuser); err != nil {
		return r, err
	}
	host := pgconf.ReleasedHost{
		OwnCertificate: inst.CertificateFile(), SystemUser: inst.SystemUser().Name,
		Certificate: filepath.Join(inst.DataDir(), "server.pem"), Passfile: filepath.Join(inst.DataDir(), "standby.pgpass"),
	}
	host.Running, err = inst.Sessions.RunningSettings(ctx)
	if err != nil {
		return r, err
	}
	r.Server = outside.Server{PID: guard.Postmaster(inst.DataDir())}
	if err := r.Server.ReadCommand(inst.DataDir(), filepath.Join(inst.DataDir(), "postgresql.conf")); err != nil {
		return r, err
	}
	r.Server.Args = []string{r.Server.Args[0], "-D", inst.DataDir()}
	r.Server.Log = inst.LogFile() // for output before logging_collector starts
	var previous *adopt.Original
	if c.ReleaseTo == spec.ReleaseToPatroni { // Patroni has all settings in its own configuration
		host.Patroni, err = rl.patroniHost(ctx, inst, a, secrets.Replication)
	} else {
		previous, err = r.useOriginal(inst)
	}
	if err != nil {
		return r, err
	}
	access := accessFiles{hba: filepath.Join(inst.DataDir(), "pg_hba.conf"), ident: filepath.Join(inst.DataDir(), "pg_ident.conf")}
	if previous != nil {
		host.Original, err = access.readOriginal(ctx, inst, *previous, host.Running)
		if err != nil {
			return r, err
		}
	}
	files := pgconf.ReleasedFilesFor(a, c, host)
	if host.HasOwnCertificate() {
		if err := copyCertificate(inst.SystemUser(), host.OwnCertificate, host.Certificate); err != nil {
			return r, err
		}
	}
	err = inst.Process.TryStart(ctx, pg.ConfigFiles{Managed: files.Effective})
	// Any other error means that the dry run was inconclusive, which does not prevent the release.
	if errors.Is(err, instance.ErrWouldNotStart) || errors.Is(err, instance.ErrDryRunFailed) {
		return r, err
	}
	if err := r.addFiles(inst, files, access, host.Original); err != nil {
		return r, err
	}
	line, err := pg.PassfileEntry{User: state.StandbyRole, Password: secrets.Replication}.Line()
	if err != nil {
		return r, err
	}
	r.Files = append(r.Files, outside.ConfigFile{Path: host.Passfile, Text: []byte(line), Mode: 0o600})
	return r, inst.Replication.PrepareShutdown(ctx, control.StopTimeout)
}

// copyCertificate copies ramd's certificate into the data directory. An existing file at the destination may be the
// user's, so that file is renamed first.
func copyCertificate(as sysuser.User, from, to string) error {
	own, _, err := as.ReadFile(from)
	if err != nil {
		return err
	}
	existing, exists, err := as.ReadFile(to)
	if err != nil || exists && bytes.Equal(existing, own) {
		return err
	}
	if err := keepBeside(as, to); err != nil {
		return err
	}
	return as.CopyFile(from, to)
}

// keepBeside renames a file, if there is one, to NAME.before-ram. If an earlier release has used that name, it adds a number.
func keepBeside(as sysuser.User, path string) error {
	kept := path + ".before-ram"
	_, err := as.Lstat(kept)
	for n := 2; err == nil; n++ {
		kept = fmt.Sprintf("%s.before-ram.%d", path, n)
		_, err = as.Lstat(kept)
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = as.Rename(path, kept)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// patroniHost returns the host-specific values of Patroni's configuration. On the primary it also creates Patroni's
// replication role, which a primary without standbys lacks.
func (rl *Releaser) patroniHost(
	ctx context.Context, inst *instance.Instance, a state.Assignment, password string,
) (pgconf.PatroniHost, error) {
	host := pgconf.PatroniHost{DataDir: inst.DataDir(), BinDir: inst.Runner().Binaries.Dir, Password: password}
	host.Slots = slices.DeleteFunc(protectedSlots(a), a.Declares)
	for _, slot := range a.UndeclaredSlots(rl.latest.Observation().Server) {
		host.Slots = append(host.Slots, slot.Name)
	}
	if a.Role() != state.RolePrimary {
		return host, nil
	}
	return host, roles.EnsureNeeds(ctx, inst, rl.env.Record())
}

// allowRewind grants the privileges that pg_rewind requires of a role that is not a superuser. See
// https://www.postgresql.org/docs/current/app-pgrewind.html.
const allowRewind = "GRANT EXECUTE ON FUNCTION pg_ls_dir(text, boolean, boolean), pg_stat_file(text, boolean), " +
	"pg_read_binary_file(text), pg_read_binary_file(text, bigint, bigint, boolean) TO " + state.StandbyRole

// removeOwn removes the roles and replication slots of ram from a server that runs without it.
func removeOwn(ctx context.Context, conn *pgx.Conn, a state.Assignment, c *spec.Cluster) error {
	var released []string // Patroni's slot name for a node such as ram-1 has ram's own prefix
	for _, n := range c.Nodes {
		_, slot := pgconf.ReleasedNames(c, n.Name)
		released = append(released, slot)
		if a.Role() == state.RolePrimary {
			// The slot that the standby will use must retain the same WAL as its present one.
			if err := outside.TransferSlot(ctx, conn, pg.SlotName(n.Name), slot); err != nil {
				return err
			}
		}
	}
	if a.Role() == state.RolePrimary {
		if err := outside.DropRoles(ctx, conn, pg.OwnSuperuser, state.ReplicationRole, state.PoolerRole); err != nil {
			return err
		}
	} else if err := outside.DropIdleSlots(ctx, conn, slices.Concat(a.Slots, protectedSlots(a))); err != nil {
		return err // they are no longer advanced, so they would retain all WAL
	}
	return outside.DropSlots(ctx, conn, pg.SlotPrefix, released...)
}

func protectedSlots(a state.Assignment) (names []string) {
	for _, slot := range a.ProtectedSlots {
		names = append(names, slot.Name)
	}
	return names
}
