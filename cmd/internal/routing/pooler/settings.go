package pooler

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/routing/pooler/pgbouncer"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// clientTLSFormat is the first format with pooling.Config.ClientTLS.
const clientTLSFormat = 8

// settings returns the settings of the pooler that routes clients to the primary.
func (n *Node) settings(ctx context.Context, rec *state.Record, inst *instance.Instance) (pgbouncer.Settings, error) {
	own, poolerSpec := rec.Assignments[n.cfg.Node], *rec.Spec.Pooler
	program, err := n.programs(poolerSpec.Hook)
	if err != nil {
		return pgbouncer.Settings{}, err
	}
	hook := poolerSpec.Hook
	poolerSpec.Hook, poolerSpec.HoldTimeoutAction = nil, ""
	poolerSpec.ReadPort, poolerSpec.MaxLag = 0, 0 // see forReaders
	s := pgbouncer.Settings{
		Binary: program, Hook: hook, Node: n.cfg.Node, Primary: rec.Primary, Password: n.password(ctx, rec, inst),
		Config: pooling.Config{
			Host: own.Server.Host, Addresses: pg.JoinAddresses(n.cfg.Resolver.Known()[own.Server.Host]),
			Pooler: poolerSpec, Dir: n.writes.dir, AllAddresses: rec.Spec.Endpoint.HasAddress(),
		},
	}
	for _, name := range slices.Sorted(maps.Keys(rec.Assignments)) {
		if a := rec.Assignments[name]; a.Role() == state.RolePrimary || a.Role() == state.RoleStandby {
			server := pooling.Server{Node: name, Host: a.Server.Host, Port: a.Server.Port}
			// PgBouncer verifies the address to which it connects. Only ramd's own certificates are known to include it.
			if own.TLS < state.TLSVerified || own.TLSCAFile == "" {
				server.Address = n.fallback(server.Host)
			}
			s.Servers = append(s.Servers, server)
		}
	}
	setForUpgrade(&s, rec)
	if len(s.Servers) == 0 || s.Config.Host == "" {
		return s, errors.New("this node has no PostgreSQL yet")
	}
	if rec.PoolerAdmission == state.AdmitByHBA {
		rules, err := hbaOf(rec.WithPreviousNames(rec.Spec))
		if err != nil {
			return s, err
		}
		s.Config.HBA = rules.Text()
	}
	// TLS is enabled in stages. The server first has a certificate, which PgBouncer shares, and later verifies others.
	if own.TLS >= state.TLSOffered {
		s.Config.RequireTLS = pooling.RequiresTLS(rec.Spec.Postgres.HBA)
		s.Config.Certificate, s.Config.Key = inst.CertificateFile(), inst.CertificateFile()
		// An earlier supervisor reports these as unknown. That warning must not stop a rolling upgrade.
		if rec.Format >= clientTLSFormat {
			s.Config.ClientTLS = pooling.NewClientTLS(own.Settings)
		}
		if own.TLSCAFile != "" {
			s.Config.Certificate = inDir(inst.DataDir(), own.Settings["ssl_cert_file"])
			s.Config.Key = inDir(inst.DataDir(), own.Settings["ssl_key_file"])
		}
	}
	if own.TLS >= state.TLSVerified {
		s.Config.CAFile = cmp.Or(own.TLSCAFile, filepath.Join(n.cfg.DataDir, transport.CABundleFile))
	}
	return s, nil
}

// fallback returns the last address of a host name that cannot be resolved, and otherwise "".
func (n *Node) fallback(host string) string {
	if address := n.cfg.Resolver.Address(host); n.cfg.Resolver.Failing(host) && address != host {
		return address
	}
	return ""
}

// upgradeGrace is how long clients stay held after a major upgrade last extended the hold. It covers the restart or the
// failover with which a failed upgrade is rolled back.
const upgradeGrace = time.Minute

// setForUpgrade lets clients wait for the whole write pause of a major upgrade. Afterwards it withholds the standbys of
// the old version, whose data is outdated.
func setForUpgrade(s *pgbouncer.Settings, rec *state.Record) {
	op := rec.ActiveOperation(majorupgrade.Name)
	// Attempt is zero until the primary is assigned to stop.
	if op == nil || rec.Upgrade.Attempt == 0 {
		return
	}
	paused := majorupgrade.PausesWrites(rec)
	if paused || time.Since(op.History[len(op.History)-1].At) < upgradeGrace {
		s.Config.LongWait = majorupgrade.PauseLimit(rec.Upgrade) + upgradeGrace
	}
	if paused {
		s.ExtendHold = upgradeGrace
		return
	}
	s.Servers = slices.DeleteFunc(s.Servers, func(server pooling.Server) bool { return rec.OnOldVersion(server.Node) })
}

// forReaders returns the settings of the pooler that routes clients to standbys.
func forReaders(s pgbouncer.Settings, rec *state.Record, node, dir string) pgbouncer.Settings {
	c := rec.Spec
	// The fallback is the standby that keeps running on the old version.
	if majorupgrade.PausesWrites(rec) && rec.Upgrade.Fallback != "" { // the other standbys are about to stop
		s.Servers = slices.DeleteFunc(slices.Clone(s.Servers), func(server pooling.Server) bool {
			return server.Node != rec.Primary && server.Node != rec.Upgrade.Fallback
		})
	}
	s.Config.Reads = true
	s.Config.Dir = dir
	s.Config.Pooler.Port = c.Pooler.ReadPort
	s.Readers = pooling.NewReaders(c, node)
	// The host of an unfit standby fails a requirement of the databases, such as a collation version.
	s.Readers.Standbys = slices.DeleteFunc(s.Readers.Standbys, rec.Unfit.Has)
	return s
}

func inDir(dir, path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(dir, path)
}

// password returns the current password of state.PoolerRole. During a rotation, that may be the previous one.
func (n *Node) password(ctx context.Context, rec *state.Record, inst *instance.Instance) string {
	if rec.Rotation.InProgress() {
		for _, secrets := range rec.AcceptedSecrets() {
			if have, err := inst.Roles.RoleState(ctx, loginWith(secrets).Role); err == nil && have == session.RoleValid {
				return secrets.Pooler()
			}
		}
	}
	return rec.Secrets.Pooler()
}

// programs returns the path of pgbouncer. If hook is not nil, it returns an empty path instead, and an error if the
// host does not allow the hook's commands.
func (n *Node) programs(hook *spec.PoolerHook) (pgbouncer string, err error) {
	if hook == nil {
		return findProgram()
	}
	return "", errors.Join(n.cfg.CheckCommand(hook.Hold[0]), n.cfg.CheckCommand(hook.Resume[0]))
}

// CheckProgram describes the PgBouncer installed on this host. It returns nil if the spec does not use PgBouncer.
func (*Node) CheckProgram(ctx context.Context, c *spec.Cluster) *state.InstalledPooler {
	if c.Pooler == nil || c.Pooler.Hook != nil {
		return nil
	}
	program, err := findProgram()
	if err != nil {
		return &state.InstalledPooler{Problem: err.Error()}
	}
	version, err := pgbouncer.Version(ctx, program)
	if err != nil {
		return &state.InstalledPooler{Problem: err.Error()}
	}
	return &state.InstalledPooler{KeepsPreparedStatements: version.KeepsPreparedStatements()}
}

// findProgram returns the path of pgbouncer.
func findProgram() (string, error) {
	for _, name := range []string{"pgbouncer", "/usr/sbin/pgbouncer", "/usr/bin/pgbouncer"} {
		if path, err := exec.LookPath(name); err == nil {
			return filepath.Abs(path)
		}
	}
	return "", errors.New("PgBouncer is not installed: install the package pgbouncer")
}

// CheckHook checks that this host has and allows the hook commands for external poolers.
func (n *Node) CheckHook(c *spec.Cluster) (findings []state.HostFinding) {
	if c.Pooler == nil || c.Pooler.Hook == nil {
		return nil
	}
	for _, command := range [][]string{c.Pooler.Hook.Hold, c.Pooler.Hook.Resume} {
		err := n.cfg.CheckCommand(command[0])
		if err == nil {
			_, err = os.Stat(command[0])
		}
		if err != nil {
			findings = append(findings, state.HostFinding{
				Object:     "pooler",
				Attributes: []string{"hook.hold[0]", "hook.resume[0]"}, Text: "pooler hook: " + err.Error(),
			})
		}
	}
	return findings
}
