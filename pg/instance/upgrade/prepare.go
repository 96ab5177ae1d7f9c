package upgrade

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/strictjson"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
)

// preparedFile exists only while newDir has been initialized and not yet used by pg_upgrade.
const preparedFile = "prepared.json"

// prepared is the content of preparedFile.
type prepared struct {
	Basis basis `json:"basis"`
	// Superuser is the bootstrap superuser, which must have the same name in both data directories.
	Superuser string `json:"superuser"`
}

// basis holds the values on which the result of initdb depends, as far as they can be read without a server.
type basis struct {
	SystemID    pg.SystemID `json:"system_id"`
	Checksums   bool        `json:"checksums"`
	SegmentSize pg.Bytes    `json:"segment_size"`
	Binaries    program.Binaries
}

func (h *Host) basisFor(ctx context.Context, to Target) (basis, error) {
	control, err := h.dir.Control.Read(ctx)
	return basis{control.SystemID, control.ChecksumVersion != 0, control.SegmentSize, to.Binaries}, err
}

// Prepare creates the empty data directory of the new version while the old server runs, which shortens Convert. It
// does nothing if that directory exists, or if an upgrade has begun. connect opens a superuser session in a database of
// the old server. Prepare returns an error if that server cannot be queried or initdb fails.
func (h *Host) Prepare(ctx context.Context, to Target, connect Connector) error {
	if r, err := h.read(); err != nil || r.Progress != "" {
		return err
	}
	return h.ensurePrepared(ctx, to, connect)
}

// readPrepared returns false unless newDir is ready for an upgrade to the target.
func (h *Host) readPrepared(ctx context.Context, to Target) (p prepared, ok bool) {
	exists, err := h.decodePrepared(&p)
	if err != nil {
		h.dir.Logger.Warn().Err(err).Str("file", h.work(preparedFile)).
			Msg("could not read the state of the new version's empty data directory; creating it again")
		return prepared{}, false
	}
	want, err := h.basisFor(ctx, to)
	return p, exists && err == nil && p.Basis == want
}

// decodePrepared leaves p unchanged if the file does not exist.
func (h *Host) decodePrepared(p *prepared) (exists bool, err error) {
	text, exists, err := h.dir.User.ReadFile(h.work(preparedFile))
	if err != nil || !exists {
		return exists, err
	}
	return true, strictjson.Decode(text, p)
}

// forgetPrepared durably removes preparedFile, so that newDir is not used for a second pg_upgrade. Each pg_upgrade thus
// gets a new system identifier from initdb, and no two bundles share an identifier.
func (h *Host) forgetPrepared() error { return datadir.RemoveDurably(h.dir.User, h.work(preparedFile)) }

// ensurePrepared creates newDir, unless it is ready, with the properties that pg_upgrade requires to be equal in both
// data directories.
func (h *Host) ensurePrepared(ctx context.Context, to Target, connect Connector) error {
	if _, ok := h.readPrepared(ctx, to); ok {
		return nil
	}
	var p prepared
	var encoding, collate, ctype string
	err := inSession(ctx, connect, "", func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, `SELECT pg_get_userbyid(10), pg_encoding_to_char(encoding), datcollate, datctype
			FROM pg_database WHERE datname = 'template0'`).Scan(&p.Superuser, &encoding, &collate, &ctype)
	})
	if err != nil {
		return fmt.Errorf("query the encoding and locale of template0: %w", err)
	}
	p.Basis, err = h.basisFor(ctx, to)
	if err != nil {
		return err
	}
	if err := errors.Join(h.makeWorkDir(), h.forgetPrepared()); err != nil {
		return err
	}
	if err := h.dir.User.RemoveAll(h.newDir()); err != nil {
		return err
	}
	// pg_upgrade 16 and later copy the locale provider from the old template0, and versions before 15 have none.
	args := []string{
		"--pgdata", h.newDir(), "--username", p.Superuser, "--auth=reject", "--no-instructions", "--encoding", encoding,
		"--lc-collate", collate, "--lc-ctype", ctype, fmt.Sprintf("--wal-segsize=%d", p.Basis.SegmentSize/pg.MB),
	}
	switch {
	case p.Basis.Checksums:
		args = append(args, "--data-checksums")
	// From version 18 on, initdb enables checksums by default.
	case to.Binaries.Major >= 18:
		args = append(args, "--no-data-checksums")
	}
	// A rehearsal upgrades a disposable copy.
	if h.isRehearsal() {
		args = append(args, "--no-sync")
	}
	if err := h.programs(to).Run(ctx, program.Command{Program: "initdb", Args: args}); err != nil {
		return err
	}
	text, err := json.Marshal(p)
	if err != nil {
		return err
	}
	return h.dir.User.WriteFile(h.work(preparedFile), text)
}

// DiscardPrepared removes the files of Prepare and of an interrupted rehearsal, and returns an error if that fails. It
// does nothing if there are none, or if an upgrade has begun. It must not run concurrently with Prepare or Rehearse.
func (h *Host) DiscardPrepared(ctx context.Context) error {
	if r, err := h.read(); err != nil || r.Progress != "" {
		return err
	}
	if err := h.removeRehearsal(ctx); err != nil || !h.exists(h.workDir()) {
		return err
	}
	return h.removeWorkDir()
}

// removeWorkDir removes workDir. The record is removed last, so that an interrupted removal is repeated.
func (h *Host) removeWorkDir() error {
	as := h.dir.User
	entries, err := as.ReadDir(h.workDir())
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err = errors.Join(err, h.forgetPrepared()); err != nil {
		return err
	}
	for _, entry := range entries {
		if entry.Name() != recordFile {
			err = errors.Join(err, as.RemoveAll(h.work(entry.Name())))
		}
	}
	if err != nil {
		return err
	}
	h.dir.Failpoint("upgrade files removed")
	if err := as.RemoveAll(h.workDir()); err != nil {
		return err
	}
	return as.SyncDir(filepath.Dir(h.workDir()))
}
