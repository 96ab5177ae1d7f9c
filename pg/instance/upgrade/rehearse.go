package upgrade

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/derived"
	"github.com/ramhq/ram/pg/instance/private"
	"github.com/ramhq/ram/pg/instance/session"
)

// Rehearsal is the result of a successful upgrade of a schema-only copy.
type Rehearsal struct {
	// Pause estimates how long the upgrade will block writes. It is the time from the shutdown of the copy until the
	// copy accepted connections with the new version. The part after pg_upgrade is counted twice, because a standby
	// must then write the same files and start.
	Pause time.Duration
	// Updates describes each update of an extension that Finish will run, with its outcome on the copy.
	Updates []string
	// Findings also has the differences between the installations among its warnings, and the warnings of pg_upgrade
	// among its suspects. The suspects that are known to be wrong come first.
	derived.Findings
}

func (h *Host) rehearsalDir() string { return h.dir.Path + ".ram-rehearsal" }

func (h *Host) isRehearsal() bool { return h.port == rehearsalPort }

// rehearsal returns the Host of the copy.
func (h *Host) rehearsal() *Host {
	config := h.dir.Config
	config.Path, config.StateDir = filepath.Join(h.rehearsalDir(), "data"), filepath.Join(h.rehearsalDir(), "state")
	config.WALDir = "" // removeRehearsal removes only one directory
	config.User, config.Logger = config.User.WithoutRoot(), zerolog.Nop()
	config.Failpoint = func(name string) { h.dir.Failpoint("rehearsal: " + name) }
	return &Host{dir: datadir.New(config), socketDir: h.socketDir, port: rehearsalPort}
}

// Rehearse upgrades a schema-only copy of the running primary with the same code as Convert, and starts the result with
// the configuration of the target. It returns an error if either step fails. The rehearsal includes all checks of
// pg_upgrade --check, and also detects schemas that pass those checks but cannot be restored. It then updates the
// extensions, compares the results of both versions on the primary's rows, and runs amcheck on the B-trees. The primary
// performs one checkpoint, and is read for about compareTime at most. The copy is removed afterwards. connect opens a
// superuser session in a database of the primary, and progress is called with a description of each activity.
//
// Calls must not overlap.
func (h *Host) Rehearse(ctx context.Context, to Target, connect Connector, progress func(string)) (r Rehearsal, err error) {
	if err := h.removeRehearsal(ctx); err != nil {
		return Rehearsal{}, err
	}
	defer func() { err = errors.Join(err, h.removeRehearsal(context.WithoutCancel(ctx))) }()
	progress("copying the schema")
	clone := h.rehearsal()
	settings, err := h.createCopy(ctx, connect, clone)
	if err != nil {
		return Rehearsal{}, fmt.Errorf("copy the schema: %w", err)
	}
	var before, after environment
	var stopping time.Time
	var btrees []string
	err = clone.withServer(ctx, clone.dir.Runner, settings, func(connect Connector) (err error) {
		defer func() { stopping = time.Now() }()
		if before, err = readEnvironment(ctx, connect, h.dir.Major); err != nil {
			return err
		}
		if btrees, err = listBTrees(ctx, connect); err != nil {
			return err
		}
		return clone.Prepare(ctx, to, connect)
	})
	if err != nil {
		return Rehearsal{}, fmt.Errorf("start the copy of the schema: %w", err)
	}
	stopped := time.Now()
	if err := clone.emptyBTrees(btrees); err != nil {
		return Rehearsal{}, err
	}
	stopping = stopping.Add(time.Since(stopped)) // the real upgrade has no such step
	progress("running pg_upgrade on the copy of the schema")
	// The number of the attempt is arbitrary, because no standby uses the result.
	if err := clone.RecordStop(ctx, 1); err != nil {
		return Rehearsal{}, err
	}
	if err := clone.Convert(ctx, to); err != nil {
		return Rehearsal{}, err
	}
	configure := func() (map[string]string, error) { return h.configureAsReal(clone, to) }
	// Without further arguments, the server starts normally instead of in binary upgrade mode.
	err = clone.runServer(ctx, clone.programs(to), nil, configure, func(upgraded Connector) (err error) {
		r.Pause = time.Since(stopping) + time.Since(clone.upgraded)
		if after, err = readEnvironment(ctx, upgraded, to.Binaries.Major); err != nil {
			return err
		}
		// The updates can change the functions of the extensions, so they precede the comparison.
		if r.Updates, err = rehearseUpdates(ctx, to, upgraded); err != nil {
			return err
		}
		progress("comparing the results of both versions on the rows")
		if r.Findings, err = compareResults(ctx, connect, upgraded); err != nil {
			return err
		}
		return checkBTrees(ctx, upgraded, before.changedCollations(after), &r.Findings)
	})
	if err != nil {
		return Rehearsal{}, fmt.Errorf("run the upgraded copy of the schema: %w", err)
	}
	r.Warnings = append(before.compare(after, to.Settings), r.Warnings...)
	r.Suspects = slices.Concat(clone.warnings, r.Suspects)
	order := []pg.Verdict{pg.Differs, pg.Unchecked, pg.Uncheckable, pg.Deferred}
	slices.SortStableFunc(r.Suspects, func(a, b pg.Suspect) int {
		return slices.Index(order, a.Verdict) - slices.Index(order, b.Verdict)
	})
	return r, nil
}

// rehearseUpdates updates the extensions of the upgraded copy as Finish does, and returns Rehearsal.Updates.
func rehearseUpdates(ctx context.Context, to Target, upgraded Connector) ([]string, error) {
	var all []extensionUpdate
	err := inDatabases(ctx, upgraded, func(database string, conn *pgx.Conn) error {
		updates, err := updateExtensions(ctx, conn, database, to.Pins)
		all = append(all, updates...)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("update the extensions: %w", err)
	}
	return describeUpdates(all), nil
}

// compareTime limits the comparison of all databases, for which a plan waits.
const compareTime = 2 * time.Minute

// compareResults returns the objects of the primary that have not passed derived.Compare with the upgraded copy. One
// database gets at most half of the remaining time, unless it is the last.
func compareResults(ctx context.Context, primary, upgraded Connector) (all derived.Findings, err error) {
	var databases []string
	err = inSession(ctx, primary, "", func(conn *pgx.Conn) (err error) {
		databases, err = column(ctx, conn, `SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2
			ORDER BY pg_database_size(oid), 1`)
		return err
	})
	if err != nil {
		return all, err
	}
	end := time.Now().Add(compareTime)
	for i, database := range databases {
		deadline := time.Now().Add(time.Until(end) / time.Duration(min(2, len(databases)-i)))
		found, err := compareDatabase(ctx, primary, upgraded, database, deadline)
		if ctx.Err() != nil {
			return all, ctx.Err()
		}
		if err != nil {
			// It may have been created after the copy, or one of its functions may end the session.
			found.Suspects = append(found.Suspects, pg.Suspect{
				Kind: pg.SuspectNote, Verdict: pg.Uncheckable, Name: database,
				Detail: fmt.Sprintf("the results of both versions could not be compared in this database (%v)", err),
			})
		}
		all.Problems = append(all.Problems, found.Problems...)
		all.Warnings = append(all.Warnings, found.Warnings...)
		all.Suspects = append(all.Suspects, found.Suspects...)
	}
	return all, nil
}

func compareDatabase(
	ctx context.Context, primary, upgraded Connector, database string, deadline time.Time,
) (derived.Findings, error) {
	oldConn, err := primary(ctx, database)
	if err != nil {
		return derived.Findings{}, err
	}
	defer session.Close(oldConn)
	newConn, err := upgraded(ctx, database)
	if err != nil {
		return derived.Findings{}, err
	}
	defer session.Close(newConn)
	// Compare checks the deadline only between batches, and a user's function can catch the timeout of its statement.
	ctx, cancel := context.WithTimeout(ctx, max(0, time.Until(deadline))+time.Minute)
	defer cancel()
	return derived.Compare(ctx, oldConn, newConn, deadline)
}

// configureAsReal is serverOptions for the upgraded copy in clone, with the whole configuration of the target. The
// server validates the settings that the options override too.
func (h *Host) configureAsReal(clone *Host, to Target) (map[string]string, error) {
	current, err := h.configured()
	if err != nil {
		return nil, err
	}
	files, err := h.dir.Conf.Read()
	if err != nil {
		return nil, err
	}
	settings := h.supported(to)
	// The upgrade keeps the values of ALTER SYSTEM, and some of them change the results of functions.
	altered, _ := private.Configured(pg.ConfigFiles{Auto: files.Auto}) // configured has returned any syntax error
	maps.Copy(settings, altered)
	// The host determines these. A relative path refers to the real data directory.
	for name, standard := range map[string]string{
		"ssl": "", "ssl_cert_file": "server.crt", "ssl_key_file": "server.key", "ssl_ca_file": "", "ssl_crl_file": "",
		"ssl_crl_dir": "", "ssl_dh_params_file": "",
	} {
		value := cmp.Or(settings[name], current[name], standard)
		if name != "ssl" && value != "" && !filepath.IsAbs(value) {
			value = filepath.Join(h.dir.Path, value)
		}
		if value != "" {
			settings[name] = value
		}
	}
	delete(settings, "stats_temp_directory") // the running server uses it
	options, err := clone.serverOptions(to.Binaries.Major, settings)
	if err != nil {
		return nil, err
	}
	// The options of a temporary server turn ssl off, but the rehearsal must load the certificate.
	delete(options, "ssl")
	options["ignore_checksum_failure"] = "on" // see emptyBTrees
	options["external_pid_file"], options["log_destination"] = "", "stderr"
	// The copy lacks the files that a line includes with @.
	hba := slices.DeleteFunc(slices.Clone(to.HBA), includesFile.MatchString)
	return options, h.dir.User.WriteFile(options["hba_file"], []byte("local all all trust\n"+strings.Join(hba, "\n")+"\n"))
}

var includesFile = regexp.MustCompile(`(^|[\s,])@`)

// createCopy creates the data directory of clone, and returns the settings with which it can be recovered.
func (h *Host) createCopy(ctx context.Context, connect Connector, clone *Host) (map[string]string, error) {
	settings, err := h.oldSettings()
	if err = errors.Join(err, h.dir.User.MakeDir(h.rehearsalDir())); err != nil {
		return nil, err
	}
	if err := h.copySchema(ctx, connect, clone.dir.Path); err != nil {
		return nil, err
	}
	// The file is written first, so that it lacks the two settings below, which only the recovery needs.
	err = clone.dir.Conf.Write(pg.ConfigFiles{Managed: pg.RenderConf("written by ramd for a rehearsal", settings)})
	// Without wal_log_hints, some WAL records modify a page without including its image, and the copy lacks that page.
	settings["ignore_invalid_pages"], settings["fsync"] = "on", "off"
	return settings, err
}

// removeRehearsal terminates the processes of a rehearsal and removes its files.
func (h *Host) removeRehearsal(ctx context.Context) error {
	if !h.exists(h.rehearsalDir()) {
		return nil
	}
	clone := h.rehearsal()
	if h.dir.User.Owns(h.rehearsalDir()) { // ramd may have been killed while it created the directory
		lock, err := clone.lock(ctx)
		if err != nil {
			return err
		}
		defer lock.Close()
	}
	if err := errors.Join(guard.KillLeftovers(ctx, clone.dir.Path), guard.KillLeftovers(ctx, clone.newDir())); err != nil {
		return err
	}
	return h.dir.User.RemoveAll(h.rehearsalDir())
}

// environment holds the properties of an installation that pg_upgrade does not compare.
type environment struct {
	// collations maps each collation that an index uses to its version in the collation library.
	collations map[collation]string
	// defaults maps the name of each parameter to its built-in default.
	defaults map[string]string
}

// collation identifies a collation by its name in pg_collation, which is "default" for that of the database.
type collation struct{ database, name string }

func (c collation) String() string {
	if c.name == "default" {
		return "the default collation in database " + c.database
	}
	return fmt.Sprintf("collation %s in database %s", c.name, c.database)
}

func readEnvironment(ctx context.Context, connect Connector, major int) (environment, error) {
	query := `SELECT collname::text, coalesce(pg_collation_actual_version(oid), '') FROM pg_collation
		WHERE collprovider <> 'd' AND oid IN (SELECT unnest(indcollation::oid[]) FROM pg_index WHERE indexrelid >= 16384)`
	if major >= 15 {
		query += ` UNION ALL SELECT 'default', coalesce(pg_database_collation_actual_version(oid), '')
			FROM pg_database WHERE datname = current_database()`
	}
	e := environment{collations: map[collation]string{}}
	err := inDatabases(ctx, connect, func(database string, conn *pgx.Conn) error {
		versions, err := pairs(ctx, conn, query)
		for name, version := range versions {
			e.collations[collation{database, name}] = version
		}
		return err
	})
	if err != nil {
		return environment{}, err
	}
	// Negative defaults stand for computed values, and string defaults are mostly paths, so both are skipped.
	err = inSession(ctx, connect, "", func(conn *pgx.Conn) (err error) {
		e.defaults, err = pairs(ctx, conn, `SELECT lower(name), boot_val || coalesce(' ' || unit, '') FROM pg_settings
			WHERE context <> 'internal' AND vartype <> 'string' AND boot_val NOT LIKE '-%'`)
		return err
	})
	return e, err
}

// changedCollations returns the collations that have another version in next, the environment of the new version.
func (e environment) changedCollations(next environment) (changed []collation) {
	for c, was := range e.collations {
		if is := next.collations[c]; was != "" && is != "" && was != is {
			changed = append(changed, c)
		}
	}
	slices.SortFunc(changed, func(a, b collation) int { return strings.Compare(a.String(), b.String()) })
	return changed
}

// compare returns warnings about the differences between e and next, the environment of the new version. settings are
// the parameters with which the new version will run.
func (e environment) compare(next environment, settings map[string]string) (warnings []string) {
	for _, c := range e.changedCollations(next) {
		warnings = append(warnings, fmt.Sprintf("%s changes from version %s to %s, which may sort differently: right after "+
			"the upgrade, REINDEX the indexes that use it and are not listed as repairs", c, e.collations[c], next.collations[c]))
	}
	var changed []string
	for _, name := range slices.Sorted(maps.Keys(e.defaults)) {
		_, isSet := settings[name]
		if was, is := e.defaults[name], next.defaults[name]; !isSet && is != "" && was != is {
			changed = append(changed, fmt.Sprintf("%s (%s to %s)", name, was, is))
		}
	}
	if len(changed) > 0 {
		warnings = append(warnings, "the defaults of these parameters change: "+strings.Join(changed, ", ")+
			"; set a parameter in the spec to keep its value")
	}
	return warnings
}
