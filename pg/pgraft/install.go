// Package pgraft embeds and installs the PostgreSQL extension pgraft, whose functions query ramd's SQL console.
package pgraft

import (
	"bytes"
	"context"
	"embed"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/google/renameio/v2"

	"github.com/ramhq/ram/pg/instance/program"
)

//go:embed pgraft.control pgraft--*.sql
var files embed.FS

// Install writes the extension's files into the extension directory of a PostgreSQL installation. Up to version 17,
// PostgreSQL searches only that directory for extensions. Install skips files that are up to date, as when ram's
// packages have installed them, and modifies no other files. It returns an error if the directory cannot be found or
// written, or if PostgreSQL's system user could redirect the path.
func Install(ctx context.Context, postgres program.Runner) error {
	dir, err := Directory(ctx, postgres)
	if err != nil {
		return err
	}
	names, err := files.ReadDir(".")
	if err != nil {
		return err
	}
	for _, entry := range names {
		text, err := files.ReadFile(entry.Name())
		if err != nil {
			return err
		}
		path := filepath.Join(dir, entry.Name())
		if have, err := os.ReadFile(path); err == nil && bytes.Equal(have, text) {
			continue
		}
		if postgres.User.CanRedirect(path) {
			return fmt.Errorf("%s is unsafe for root to write, because system user %s can modify a directory in its path",
				path, postgres.User.Name)
		}
		if err := renameio.WriteFile(path, text, 0o644, renameio.IgnoreUmask()); err != nil {
			return err
		}
	}
	return nil
}

// Directory returns the extension directory of an installation. It runs initdb, the only program that reports the
// directory on every distribution, and returns an error if initdb fails or does not report it.
func Directory(ctx context.Context, postgres program.Runner) (string, error) {
	share := ""
	err := postgres.Run(ctx, program.Command{
		Program: "initdb", Args: []string{"--show", "--pgdata", "/nonexistent"},
		Line: func(line string) bool {
			if path, ok := strings.CutPrefix(line, "share_path="); ok {
				share = path
			}
			// Omit the line from the error that Run may return.
			return false
		},
	})
	if err != nil {
		return "", err
	}
	if !filepath.IsAbs(share) {
		return "", errors.New("initdb did not report PostgreSQL's share directory")
	}
	return filepath.Join(share, "extension"), nil
}
