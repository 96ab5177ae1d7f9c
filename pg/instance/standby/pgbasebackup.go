package standby

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/program"
)

// baseBackup describes one run of pg_basebackup.
//
// See https://www.postgresql.org/docs/current/app-pgbasebackup.html.
type baseBackup struct {
	data string
	// walDir becomes the target of the link pg_wal. If it is empty, the WAL is in data.
	walDir string
	// tablespaces maps locations on the source to empty directories. Other tablespaces keep their locations.
	tablespaces map[string]string
	compress    bool
	// skipChecksums keeps the source from verifying its pages.
	skipChecksums bool
}

// cloneApplication is the application_name of a clone. It must not be the name of a node: pg_basebackup confirms the
// WAL that it receives, and would count as that synchronous standby, although a failed clone is discarded (S2).
const cloneApplication = "ramd clone"

// baseBackupStallTimeout allows for the checkpoint at the beginning, and for the wait for WAL at the end.
const baseBackupStallTimeout = 30 * time.Minute

func (b baseBackup) args(o CloneOptions) []string {
	// The cluster's own timeout may be too short for a receiver whose disk is busy with the files.
	source := pg.Conninfo{"options": "-c wal_sender_timeout=2min"}
	maps.Copy(source, sourceTimeouts)
	maps.Copy(source, o.Source)
	source["application_name"] = cloneApplication
	delete(source, "password")
	// The directory is a separate argument, by which the next ramd finds a WAL receiver that has outlived this one.
	args := []string{
		"--pgdata", b.data, "--dbname=" + source.String(), "--no-password",
		"--wal-method=stream", "--checkpoint=fast", "--progress", "--no-manifest", "--no-clean",
	}
	if b.walDir != "" {
		args = append(args, "--waldir="+b.walDir)
	}
	escape := strings.NewReplacer("=", `\=`).Replace
	for location, tsDir := range b.tablespaces {
		args = append(args, "--tablespace-mapping="+escape(location)+"="+escape(tsDir))
	}
	if b.compress {
		args = append(args, "--compress=server-zstd")
	}
	if b.skipChecksums {
		args = append(args, "--no-verify-checksums")
	}
	if o.Slot != "" {
		args = append(args, "--slot="+o.Slot)
	}
	if o.MaxRate != 0 {
		args = append(args, fmt.Sprintf("--max-rate=%dk", int64(o.MaxRate/pg.KB)))
	}
	return args
}

// runBaseBackup runs pg_basebackup. After an error, the caller must remove its files.
func (d dir) runBaseBackup(ctx context.Context, b baseBackup, o CloneOptions) error {
	passfile, err := d.writePassfile("clone-password", o.Password)
	if err != nil {
		return err
	}
	defer d.User.Remove(passfile)
	err = d.Run(ctx, program.Command{
		Program: "pg_basebackup", Args: b.args(o), Env: []string{"PGPASSFILE=" + passfile, pg.RequireSCRAMVariable},
		MinStallTimeout: baseBackupStallTimeout,
		Line: func(text string) bool {
			// Keep only warnings and errors for the error message.
			isInformation := text == "waiting for checkpoint" || strings.HasSuffix(text, "at user's request")
			return !reportProgress(text, o.Progress) && !isInformation
		},
	})
	if err == nil || ctx.Err() != nil {
		return err
	}
	return fmt.Errorf("%w; %s", err, baseBackupAdvice(err.Error(), o.SourceNode))
}

// unreadableOnSource matches an error of the server, whose paths are relative, unlike those of pg_basebackup itself.
var unreadableOnSource = regexp.MustCompile(`could not open (?:file|directory) "\./([^"]+)": Permission denied`)

// baseBackupAdvice returns the next step after pg_basebackup has failed to copy the named node.
func baseBackupAdvice(failure, node string) string {
	if match := unreadableOnSource.FindStringSubmatch(failure); match != nil {
		return fmt.Sprintf("PostgreSQL on node %s cannot read %s: change its owner or mode, or move it out of the "+
			"data directory", node, match[1])
	}
	seeLog := "see ramctrl logs --node " + node + " --source postgres"
	if strings.Contains(failure, "checksum error") {
		return "the source has damaged pages: " + seeLog + ", and switch over to another node"
	}
	// pg_basebackup may omit an error that the server raises in the middle of a file.
	return "the source may have logged the cause: " + seeLog
}

// hasZstd reports whether this installation is built with Zstandard, which is possible from version 15.
func (d dir) hasZstd(ctx context.Context) bool {
	// With -C, the server prints a setting and exits before it checks its data directory.
	args := []string{"-C", "wal_compression", "-c", "wal_compression=zstd", "-c", "config_file=/dev/null", "-D", "/"}
	return d.Run(ctx, program.Command{Program: "postgres", Args: args}) == nil
}

// writePassfile writes a password file that only PostgreSQL's user can read (S8). The caller removes it.
func (d dir) writePassfile(name, password string) (path string, err error) {
	line, err := pg.PassfileEntry{Password: password}.Line()
	if err != nil {
		return "", err
	}
	path = filepath.Join(d.State.SocketDir(), name)
	return path, d.User.WriteFile(path, []byte(line))
}
