// Package pgraft has the files of the PostgreSQL extension pgraft, whose functions ask ramd's SQL console, and puts them where
// a server finds them.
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

// Install writes the extension's files into an installation of PostgreSQL, unless they are there already: the packages of ram
// bring them along. Until version 17, PostgreSQL looks for extensions in this one directory only. Nothing but the two files
// is touched, and a file that is the same is left alone.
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
		if postgres.User.Decides(path) {
			return fmt.Errorf("%s could lead root to another place, because system user %s can change a directory on the way", path, postgres.User.Name)
		}
		if err := renameio.WriteFile(path, text, 0o644, renameio.IgnoreUmask()); err != nil {
			return err
		}
	}
	return nil
}

// Directory returns the directory in which an installation has its extensions. Only initdb is there on every distribution to
// tell it.
func Directory(ctx context.Context, postgres program.Runner) (string, error) {
	share := ""
	err := postgres.Run(ctx, program.Command{Program: "initdb", Args: []string{"--show", "--pgdata", "/nonexistent"}, Line: func(line string) bool {
		if path, ok := strings.CutPrefix(line, "share_path="); ok {
			share = path
		}
		return false
	}})
	if err != nil {
		return "", err
	}
	if !filepath.IsAbs(share) {
		return "", errors.New("initdb does not say where PostgreSQL has its extensions")
	}
	return filepath.Join(share, "extension"), nil
}
