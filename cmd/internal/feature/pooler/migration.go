package pooler

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/feature/pooler/pgbouncer"
	"github.com/ramhq/ram/pg/base/secretfile"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/feature/pooler/pooling"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	// cutoverMargin is how long after the timeout of a cutover its clients stay held. It covers reopening a side.
	cutoverMargin = 15 * time.Second
	// queryWaitTimeout is PgBouncer's default for how long a query may wait.
	queryWaitTimeout = 2 * time.Minute
	// maxPassword is the length in bytes of the longest password that PgBouncer 1.18 loads. It stops reading its users
	// file at a longer one.
	maxPassword = 995
)

// CutoverHold returns the request that holds the clients of a migration in state.MigrationGate.
func CutoverHold(p spec.Pooler, m state.Migration) pgbouncer.DatabaseHold {
	return pgbouncer.DatabaseHold{
		Cutover: pooling.Cutover{Database: m.Database, ID: m.ID, Serial: m.Serial},
		Wait:    min(p.HoldTimeout.Std(), m.Origin.Timeout()/2),
		Timeout: m.Origin.Timeout() + cutoverMargin,
	}
}

// HoldDatabase holds this node's clients of one database, on both ports, until the cluster state shows the end of the
// cutover. It returns when none of them is in a transaction, or with an error after hold.Wait. It does nothing for an
// outdated cutover, or for a database that the poolers do not route.
func (n *Node) HoldDatabase(ctx context.Context, hold pgbouncer.DatabaseHold) error {
	rec := n.cfg.Record()
	if rec.Spec == nil || rec.Spec.Pooler == nil || rec.Spec.Pooler.Hook != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, hold.Wait+requestTimeout)
	defer cancel()
	return n.both(rec.Spec.Pooler, func(s *service) error {
		_, err := (pgbouncer.Client{Dir: s.dir}).HoldDatabase(ctx, hold)
		return err
	})
}

// addMigrations adds the migrations, and the passwords that they need, to the settings of a PgBouncer that has loaded
// the given roles. The error describes the files and passwords that were left out; the settings are usable regardless.
func (n *Node) addMigrations(s *pgbouncer.Settings, rec *state.Record, loaded []string) (problems error) {
	// PgBouncer has one TLS mode for all servers, and an origin must be verified.
	verifiesServers := s.Hook == nil && s.Config.CAFile != ""
	for _, m := range rec.Migrations {
		if !verifiesServers || m.Stage == state.MigrationRemove || !pooling.Routable(m.Database, m.Origin.Database) {
			continue
		}
		migration := pooling.Migration{
			Database: m.Database, ID: m.ID, Serial: m.Serial, Pauses: m.Stage.Pauses(), Disconnects: m.HasOwnTypes,
		}
		if m.Serving == spec.SideOrigin {
			certificates, err := readCertificates(m.Origin.CAFile)
			if err != nil {
				problems = errors.Join(problems, fmt.Errorf("ca_file of the origin of database %s: %w", m.Database, err))
			}
			migration.Origin = pooling.Origin{
				Host: m.Origin.Host, Port: m.Origin.PortOrDefault(), Database: m.Origin.Database, CAs: certificates,
			}
		}
		// PgBouncer must not disconnect the clients that wait for a long cutover.
		if longest := m.Origin.Timeout() + cutoverMargin; migration.Pauses && longest > queryWaitTimeout {
			s.Config.LongWait = max(s.Config.LongWait, longest)
		}
		s.Migrations = append(s.Migrations, migration)
	}
	if len(s.Migrations) == 0 && len(loaded) == 0 {
		return problems
	}
	// PgBouncer cannot look up roles on an origin, so it needs their passwords in its users file. It never looks up a
	// role again once it has loaded it from there.
	s.Passwords = pooling.Passwords{}
	for _, r := range rec.Spec.Roles {
		isLoaded := slices.Contains(loaded, r.Name)
		isNeeded := isLoaded || len(s.Migrations) > 0
		if !isNeeded || !pooling.MayRoute(rec.Spec, r) || hasExpired(r) {
			continue
		}
		password, err := n.cfg.RolePassword(r)
		if err == nil && len(password) > maxPassword {
			err = fmt.Errorf("PgBouncer supports at most %d bytes", maxPassword)
		}
		switch {
		case err != nil:
			problems = errors.Join(problems, fmt.Errorf("password of role %s: %w", r.Name, err))
			// For an empty password, the supervisor keeps the one that PgBouncer has loaded.
			s.Passwords[r.Name] = ""
		case isLoaded || !session.IsHashed(password):
			// A verifier is of no use on an origin. It still admits a role to the cluster that is no longer looked up.
			s.Passwords[r.Name] = password
		}
	}
	return problems
}

// hasExpired reports whether the password of a role is past its valid_until. PostgreSQL does not check that for a
// client that gets an existing connection.
func hasExpired(r spec.Role) bool {
	until, err := time.Parse(time.RFC3339, r.ValidUntil)
	return err == nil && time.Now().After(until)
}

// readCertificates returns the certificates in a PEM file, and nothing else of it: a spec can name any file, and
// PostgreSQL's user receives the result. It returns an error if there is none.
func readCertificates(path string) (string, error) {
	text, err := secretfile.ReadShared(path)
	if err != nil {
		return "", err
	}
	var certificates strings.Builder
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if _, err := x509.ParseCertificate(block.Bytes); err == nil {
			certificates.Write(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: block.Bytes}))
		}
	}
	if certificates.Len() == 0 {
		return "", fmt.Errorf("%s contains no certificate", path)
	}
	return certificates.String(), nil
}
