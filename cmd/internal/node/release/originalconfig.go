package release

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/cmd/internal/node/adopt"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/outside"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/reconcile/config/pgconf"
)

// useOriginal sets up r to start the server as it ran before its adoption, and returns the saved description. It
// returns nil if ram created the server, or the original postgresql.conf is gone or obsolete; such a server gets a
// complete new postgresql.conf.
func (r *State) useOriginal(inst *instance.Instance) (*adopt.Original, error) {
	previous, was, err := adopt.ReadOriginal(inst)
	if err != nil {
		return nil, err
	}
	if !was || !previous.Adopted || previous.ConfigFile == "" {
		return nil, nil
	}
	conf, replaced := inst.Data.Adoption.OriginalConfig(previous.ConfigFile)
	if _, err := inst.SystemUser().Lstat(conf); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	text, _, _ := inst.SystemUser().ReadFile(conf) // readOriginal reports a file that PostgreSQL cannot read
	if isObsolete(previous.ConfigFile, string(text), inst.Data.Major, inst.DataDir()) {
		return nil, nil
	}
	if replaced {
		r.Files = append(r.Files, outside.ConfigFile{Path: filepath.Join(inst.DataDir(), filepath.Base(conf)), SavedPath: conf})
	} else {
		r.Server.Args = append(r.Server.Args, "-c", "config_file="+previous.ConfigFile)
	}
	r.Debian = outside.DebianClusterOf(previous.ConfigFile)
	r.Server.Env, r.Server.Log = previous.Server.Env, previous.Server.Log
	return &previous, nil
}

// isObsolete reports whether the original postgresql.conf, given its path and text, cannot start the current server. That
// is the case after a major upgrade of a Debian cluster, whose tools would run the previous version, and if the file
// names a data directory from which the node has moved.
func isObsolete(path, text string, major int, dataDir string) bool {
	if debian := outside.DebianClusterOf(path); debian.Version != "" && debian.Version != strconv.Itoa(major) {
		return true
	}
	entries, _ := pg.ParseConf(text) // an invalid file names no directory
	named := pg.EffectiveConf(entries)["data_directory"]
	resolved, _ := datadir.Resolve(named) // it may no longer exist
	return filepath.IsAbs(named) && named != dataDir && resolved != dataDir
}

// addFiles adds the files that ramd writes. previous is the configuration from before the adoption, whose
// postgresql.conf is used again, or nil. Each file keeps the mode of the original one, and records the content that it
// replaces.
func (r *State) addFiles(
	inst *instance.Instance, files pgconf.ReleasedFiles, access accessFiles, previous *pgconf.OriginalFiles,
) error {
	add := func(path, text string, replaced []byte) error {
		had, _ := inst.Data.Adoption.OriginalConfig(path)
		file := outside.ConfigFile{Path: path, Text: []byte(text), Mode: 0o600, Replaced: replaced}
		info, err := inst.SystemUser().Lstat(had)
		if err == nil && info.Mode().IsRegular() {
			file.Mode = info.Mode().Perm()
			if previous == nil { // the new file retains nothing of the old one
				file.Replaced, _, err = inst.SystemUser().ReadFile(had)
			}
		}
		r.Files = append(r.Files, file)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}
	var hba, ident []byte
	var main error
	if previous != nil {
		hba, ident = []byte(previous.HBA), []byte(previous.Ident)
	} else {
		main = add(filepath.Join(inst.DataDir(), "postgresql.conf"), files.Main, nil)
	}
	if files.Patroni != "" {
		r.Patroni = filepath.Join(inst.DataDir(), "patroni.yml")
		r.Files = append(r.Files, outside.ConfigFile{Path: r.Patroni, Text: []byte(files.Patroni), Mode: 0o600})
		main = errors.Join(main, add(filepath.Join(inst.DataDir(), "postgresql.base.conf"), files.Base, nil))
	}
	auto := add(filepath.Join(inst.DataDir(), "postgresql.auto.conf"), files.Auto, nil)
	return errors.Join(main, auto, add(access.hba, files.HBA, hba), add(access.ident, files.Ident, ident))
}

// accessFiles are the paths of pg_hba.conf and pg_ident.conf.
type accessFiles struct{ hba, ident string }

// readOriginal reads the configuration that a server had before its adoption, and sets the paths in f from it. Values
// come from postgres -C, which evaluates include directives as the server would.
func (f *accessFiles) readOriginal(
	ctx context.Context, inst *instance.Instance, previous adopt.Original, running []pg.RunningSetting,
) (*pgconf.OriginalFiles, error) {
	as, found := inst.SystemUser(), &pgconf.OriginalFiles{Values: map[string]string{}}
	conf, replaced := inst.Data.Adoption.OriginalConfig(previous.ConfigFile)
	if replaced { // the file may include other files in the data directory
		beside := filepath.Join(inst.DataDir(), "ram.former.conf")
		if err := as.Copy(conf, beside); err != nil {
			return nil, err
		}
		defer as.Remove(beside)
		conf = beside
	}
	value := func(name string) (string, error) {
		var output bytes.Buffer
		args := []string{"-D", inst.DataDir(), "-c", "config_file=" + conf, "-C", name}
		err := inst.Runner().Run(ctx, program.Command{Program: "postgres", Args: args, Stdout: &output})
		return strings.TrimSuffix(output.String(), "\n"), err
	}
	for _, s := range running {
		if s.Configured || slices.Contains(previous.Configured, s.Name) {
			if text, err := value(s.Name); err == nil {
				found.Values[strings.ToLower(s.Name)] = text
			}
		}
	}
	auto, _ := inst.Data.Adoption.OriginalConfig(filepath.Join(inst.DataDir(), "postgresql.auto.conf"))
	text, _, err := as.ReadFile(auto)
	if err != nil {
		return nil, err
	}
	if entries, err := pg.ParseConf(string(text)); err == nil { // a server cannot have run with an invalid file
		found.Auto = pg.EffectiveConf(entries)
	}
	for _, file := range []struct {
		setting    string
		path, text *string
	}{{"hba_file", &f.hba, &found.HBA}, {"ident_file", &f.ident, &found.Ident}} {
		path, err := value(file.setting)
		if err != nil {
			return nil, fmt.Errorf("could not read the configuration from before the adoption: %w", err)
		}
		kept, replaced := inst.Data.Adoption.OriginalConfig(path)
		if replaced {
			*file.path = filepath.Join(inst.DataDir(), filepath.Base(path))
		} else if err := as.Do(func() (err error) { kept, err = filepath.EvalSymlinks(path); return err }); err != nil {
			return nil, err
		} else {
			*file.path = kept
		}
		content, _, err := as.ReadFile(kept)
		if err != nil {
			return nil, err
		}
		*file.text = string(content)
	}
	return found, nil
}
