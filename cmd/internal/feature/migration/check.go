package migration

import (
	"context"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/disks"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/logical"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// maxCAFile is the size limit of a CA bundle. Those of providers and distributions have a few hundred kilobytes.
const maxCAFile = 4 * pg.MB

// readCAs returns the PEM certificates in a file, and nothing else of it. ramd may be root, and writes the result where
// PostgreSQL's user can read it.
func readCAs(path string) (certificates []byte, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("ca_file: %w; copy the file to every node", err)
	}
	if !info.Mode().IsRegular() || pg.Bytes(info.Size()) > maxCAFile {
		return nil, fmt.Errorf("ca_file %s is not a file of certificates", path)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("ca_file: %w", err)
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" {
			certificates = append(certificates, pem.EncodeToMemory(block)...)
		}
	}
	if len(certificates) == 0 {
		return nil, fmt.Errorf("ca_file %s has no PEM certificate: save the CA bundle of the origin's provider there", path)
	}
	return certificates, nil
}

// checksOrigins reports whether this node is the one that checks the origins of a spec: the primary, or the first data
// node of a new cluster.
func (mv *Migrator) checksOrigins(rec *state.Record, c *spec.Cluster) bool {
	if rec.Primary != "" {
		return rec.Primary == mv.env.Node
	}
	nodes := spec.NodesByID(c.Nodes)
	first := slices.IndexFunc(nodes, spec.Node.HasData)
	return first >= 0 && nodes[first].Name == mv.env.Node
}

// Check returns state.HostCheck.Migrations for a proposed spec. programs are those of the spec's version on this host.
// It changes nothing on an origin.
func (mv *Migrator) Check(ctx context.Context, c *spec.Cluster, programs program.Runner) (checks []state.MigrationCheck) {
	rec := mv.env.Record()
	// A spec that conflicts with the current migrations is rejected regardless of the origins.
	if !mv.checksOrigins(rec, c) || rec.MigrationRejection(c) != "" {
		return nil
	}
	for _, m := range rec.MigrationsWith(c, rec.Revision+1) {
		before, exists := rec.MigrationOf(m.Database)
		_, wasDeclared := rec.Spec.MigratedDatabase(m.Database)
		db, isDeclared := c.MigratedDatabase(m.Database)
		described, err := mv.describe(rec, c, m)
		described.Cluster.Programs = programs
		check := state.MigrationCheck{Database: m.Database}
		switch {
		case wasDeclared && !isDeclared:
			check.Warnings = checkRemoval(ctx, described, err)
		case !isDeclared, err != nil: // every node reports its own secrets
			continue
		case !exists:
			mv.checkNew(ctx, c, db, described, &check)
		case !sameLogin(before.Origin, m.Origin):
			// Once the copy exists, the new login must lead to an origin that has the migration's schema.
			hasCopy := m.Stage != state.MigrationCopy && !m.Stage.Stopped()
			if err := described.Reach(ctx, hasCopy); err != nil {
				check.Blockers = []string{text(err)}
			}
		}
		checks = append(checks, check)
	}
	return checks
}

func sameLogin(a, b spec.Origin) bool {
	sameServer := a.Host == b.Host && a.Port == b.Port && a.CAFile == b.CAFile
	return sameServer && reflect.DeepEqual(a.Login(), b.Login())
}

// checkRemoval returns a warning if the origin cannot be cleaned up. secretErr is the error of reading its secrets.
func checkRemoval(ctx context.Context, m *logical.Migration, secretErr error) []string {
	// The origin need not have the migration's schema.
	err := secretErr
	if secretErr == nil {
		err = m.Reach(ctx, false)
	}
	if err == nil {
		return nil
	}
	return []string{fmt.Sprintf("the origin cannot be cleaned up, and may retain WAL without limit (%s); if it still exists, "+
		"run these statements in its database %s as %s: %s",
		text(err), m.Origin.Database, m.Origin.User, strings.Join(m.CleanUpStatements(), " "))}
}

// rehearsalTimeout limits the restore of an origin's schema and sample rows, for which a plan waits.
const rehearsalTimeout = 40 * time.Second

// checkNew sets the blockers and warnings of a migration that has not begun.
func (mv *Migrator) checkNew(ctx context.Context, c *spec.Cluster, db spec.Database, m *logical.Migration, check *state.MigrationCheck) {
	block := func(format string, args ...any) {
		check.Blockers = append(check.Blockers, fmt.Sprintf(format, args...))
	}
	warn := func(format string, args ...any) {
		check.Warnings = append(check.Warnings, fmt.Sprintf(format, args...))
	}
	if mv.env.Record().Primary != "" && m.Cluster.Connect != nil {
		if conn, err := m.Cluster.Connect(ctx, db.Name); err == nil {
			session.Close(conn)
			block(`it exists in the cluster, and a migration creates its own: choose another label, or first drop it with ensure = "absent"`)
			return
		}
	}

	mv.checking.Lock()
	defer mv.checking.Unlock()
	node, _ := c.Node(mv.env.Node)
	// instance.CheckStateDir checks the length of socket paths only for the directory "run", so this name is no longer.
	scratch := logical.Scratch{
		Dir: filepath.Join(mv.env.StateDir, "mv"), Settings: pgconf.SettingsFor(c, node, c.PreloadedLibraries()...),
		Timeout: rehearsalTimeout,
	}
	withoutTablespace := db
	withoutTablespace.Tablespace = "" // the temporary server has none
	if err := m.Cluster.Programs.User.GrantTraversal(mv.env.StateDir); err != nil {
		block("%s", text(err))
		return
	}
	found, err := m.Inspect(ctx, targetOf(c, withoutTablespace), scratch)
	*check = state.MigrationCheck{
		Database: db.Name, Size: found.Size, Changes: m.Changes(), Blockers: found.Blockers, Warnings: found.Warnings,
	}
	if err != nil {
		block("%s", text(err))
	}
	if found.Encoding == "" {
		// The origin could not be inspected, or its version is not supported.
		return
	}

	want := withDefaults(db, found.Properties)
	const unchecked = "SQL_ASCII"
	if found.Encoding == unchecked && want.Encoding != unchecked {
		block("the origin has the encoding %s, whose text cannot be converted safely: remove encoding", unchecked)
	}
	if want.LCCollate != found.LCCollate || want.ICULocale != found.ICULocale || want.BuiltinLocale != found.BuiltinLocale {
		warn("text sorts differently than on the origin, whose locale is %s: remove the locale attributes to keep it",
			strings.TrimSpace(found.LCCollate+" "+found.ICULocale+found.BuiltinLocale))
	}
	dataDir := mv.env.DataDirOf(state.ServerOf(c, node))
	if spare := disks.SpareSpace(dataDir); spare < found.Size {
		block("the copy needs about %s, and node %s can spare %s: free some space", found.Size.Human(), node.Name, spare.Human())
	}
	for _, r := range c.Roles {
		if r.Login && !r.HasPassword() && r.Ensure != spec.Absent {
			warn("role %s has no password in the spec, and that on the origin cannot be read: add it before the cutover", r.Name)
		}
	}
}
