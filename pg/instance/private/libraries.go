package private

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/serverlog"
)

// The parameters that list the libraries to preload, and the directories in which PostgreSQL searches for them.
const (
	PreloadSetting     = "shared_preload_libraries"
	LibraryPathSetting = "dynamic_library_path"
)

// Libraries are items of shared_preload_libraries, in the order in which they are loaded. Two items are the same
// library if they differ only in their directory and suffix.
type Libraries []string

// LibrariesOf returns the libraries that a server with the given settings preloads.
func LibrariesOf(settings map[string]string) Libraries { return pg.SplitList(settings[PreloadSetting]) }

func libraryName(item string) string { return strings.TrimSuffix(path.Base(item), ".so") }

func (l Libraries) has(item string) bool {
	return slices.ContainsFunc(l, func(other string) bool { return libraryName(other) == libraryName(item) })
}

// With returns l, followed by those of more that it lacks.
func (l Libraries) With(more ...string) Libraries {
	all := slices.Clone(l)
	for _, item := range more {
		if !all.has(item) {
			all = append(all, item)
		}
	}
	return all
}

// Without returns those of l that others lacks.
func (l Libraries) Without(others Libraries) Libraries {
	return slices.DeleteFunc(slices.Clone(l), others.has)
}

// String returns the value of shared_preload_libraries.
func (l Libraries) String() string {
	var items []string
	for _, item := range l {
		if !plainItem.MatchString(item) {
			item = pg.QuoteListItem(item)
		}
		items = append(items, item)
	}
	return strings.Join(items, ", ")
}

var plainItem = regexp.MustCompile(`^[\w$/.-]+$`)

// Libraries returns the libraries of the backed-up server, followed by those of the node. The WAL after the backup may
// have been written with the latter.
func (r Recovery) Libraries() Libraries { return LibrariesOf(r.BackedUp).With(LibrariesOf(r.Own)...) }

// LibraryPath returns the directories of the node's dynamic_library_path, followed by those of the backed-up server.
func (r Recovery) LibraryPath() (dirs []string) {
	for _, settings := range []map[string]string{r.Own, r.BackedUp} {
		for _, dir := range filepath.SplitList(cmp.Or(settings[LibraryPathSetting], "$libdir")) {
			if !slices.Contains(dirs, dir) {
				dirs = append(dirs, dir)
			}
		}
	}
	return dirs
}

// Preloading returns the settings that preload libraries, or nil if there are none. They include the parameters of all
// libraries, because the name of a parameter does not identify its library. The node's values take precedence.
func (r Recovery) Preloading(libraries Libraries) map[string]string {
	if len(libraries) == 0 {
		return nil
	}
	isWanted := func(name string) bool {
		describesCluster := strings.HasPrefix(name, "ram.") || strings.HasPrefix(name, "pgraft.")
		return isOfLibrary(name) && !describesCluster
	}
	set := subset(r.BackedUp, isWanted)
	maps.Copy(set, subset(r.Own, isWanted))
	set[PreloadSetting] = libraries.String()
	set[LibraryPathSetting] = strings.Join(r.LibraryPath(), ":")
	return set
}

// ErrCannotLoad is returned by TryLibraries if the postmaster exits while it loads its libraries.
var ErrCannotLoad = errors.New("cannot be loaded")

// customManagersMajor is the first major version with custom WAL resource managers.
const customManagersMajor = 15

// endOfTrial is an invalid value of wal_consistency_checking. Since it could name a custom resource manager, the
// postmaster rejects it only after it has loaded its libraries. Earlier versions exit later, for lack of pg_notify.
const endOfTrial = "ram_end_of_trial"

var (
	registeredManager = regexp.MustCompile(`registered custom resource manager ".*" with ID (\d+)`)
	missingManager    = regexp.MustCompile(`resource manager with ID (\d+) not registered`)
)

// MissingManager returns the ID of the custom resource manager for lack of which a recovery has ended with the given
// log, or an empty string.
func MissingManager(log string) string {
	if match := missingManager.FindStringSubmatch(log); match != nil {
		return match[1]
	}
	return ""
}

// TryLibraries runs a postmaster until it has loaded the libraries that settings preload, and returns the IDs of the
// custom WAL resource managers that they register. settings must include lc_messages = C.
//
// The postmaster runs in the directory trial, which is created and removed, so no library sees any data. Only the
// version and the control file are read from dataDir. Any error other than ErrCannotLoad leaves the result unknown.
func TryLibraries(
	ctx context.Context, programs program.Runner, dataDir, trial string, settings map[string]string,
) (managers []string, err error) {
	as := programs.User
	defer as.RemoveAll(trial)
	if err := errors.Join(as.RemoveAll(trial), as.MakeDir(trial), as.MakeDir(filepath.Join(trial, "global"))); err != nil {
		return nil, err
	}
	for _, name := range []string{"PG_VERSION", "global/pg_control"} {
		content, _, err := as.ReadFile(filepath.Join(dataDir, name))
		if err != nil {
			return nil, err
		}
		if err := as.WriteFile(filepath.Join(trial, name), content); err != nil {
			return nil, err
		}
	}
	overrides, err := WriteConfig(as, filepath.Join(trial, "private.conf"), settings)
	if err != nil {
		return nil, err
	}
	overrides["unix_socket_directories"] = ""
	end := `could not open directory "pg_notify"`
	if programs.Binaries.Major >= customManagersMajor {
		end, overrides["wal_consistency_checking"] = endOfTrial, endOfTrial
	}

	var lines []string
	o := Options{DataDir: trial, Port: 1, Overrides: overrides}
	o.Command.Line = func(text string) bool {
		lines = append(lines, text)
		return true
	}
	err = programs.Run(ctx, o.command())
	messages := strings.Join(serverlog.ErrorLines(lines), "; ")
	if ctx.Err() != nil || len(lines) == 0 {
		return nil, fmt.Errorf("test the libraries %s: %w", settings[PreloadSetting], cmp.Or(ctx.Err(), err))
	}
	if !strings.Contains(messages, end) {
		return nil, fmt.Errorf("%w (%s)", ErrCannotLoad, cmp.Or(messages, lines[len(lines)-1]))
	}
	for _, match := range registeredManager.FindAllStringSubmatch(strings.Join(lines, "\n"), -1) {
		managers = append(managers, match[1])
	}
	return managers, nil
}
