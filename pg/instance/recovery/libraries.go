package recovery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg/instance/private"
)

// loadable is the part of a list of libraries that a server on this host can preload together.
type loadable struct {
	libraries private.Libraries
	managers  []string // the IDs of the custom WAL resource managers that they register
	rejected  []string // the other libraries, each with the reason
}

// tryLibraries is private.TryLibraries with the server's configuration.
func (s *tempServer) tryLibraries(ctx context.Context, libraries private.Libraries) (managers []string, err error) {
	if len(libraries) == 0 {
		return nil, nil
	}
	settings := s.configuration()
	maps.Copy(settings, s.sources.Preloading(libraries))
	return private.TryLibraries(ctx, s.r.dir.Runner, s.dir, filepath.Join(s.aux, "libraries"), settings)
}

// findLoadable omits the libraries that cannot be loaded. A backup must stay usable after one of its libraries has been
// uninstalled, and on a host that never had it.
func (s *tempServer) findLoadable(ctx context.Context, wanted private.Libraries) (loadable, error) {
	managers, err := s.tryLibraries(ctx, wanted)
	if !errors.Is(err, private.ErrCannotLoad) {
		return loadable{libraries: wanted, managers: managers}, err
	}
	var found loadable
	for _, library := range wanted {
		// A library may depend on those before it.
		extended := found.libraries.With(library)
		managers, err := s.tryLibraries(ctx, extended)
		if errors.Is(err, private.ErrCannotLoad) {
			found.rejected = append(found.rejected, fmt.Sprintf("library %s %v", library, err))
			continue
		}
		if err != nil {
			return found, err
		}
		found.libraries, found.managers = extended, managers
	}
	return found, nil
}

// knownLibraries returns the libraries of the backed-up server and of the node, and those that replay has needed.
func (s *tempServer) knownLibraries() private.Libraries {
	return s.sources.Libraries().With(private.LibrariesOf(s.forReplay)...)
}

// installedManagers returns the libraries on this host that can register a custom WAL resource manager.
func (s *tempServer) installedManagers(ctx context.Context) private.Libraries {
	return s.r.dir.Runner.LibrariesThatCall(ctx, "RegisterCustomRmgr", s.sources.LibraryPath())
}

// addManager makes the server replay with a library that registers a custom WAL resource manager. A library that was
// added after the backup and has been removed again is in no configuration, so the installed ones are tried too.
func (s *tempServer) addManager(ctx context.Context, id string) error {
	known, err := s.findLoadable(ctx, s.knownLibraries())
	if err != nil {
		return err
	}
	libraries, managers := known.libraries, known.managers
	for _, installed := range s.installedManagers(ctx).Without(known.libraries) {
		if slices.Contains(managers, id) {
			break
		}
		libraries = known.libraries.With(installed)
		managers, err = s.tryLibraries(ctx, libraries)
		if err != nil && !errors.Is(err, private.ErrCannotLoad) {
			return err
		}
	}
	// Another start with the same libraries would fail in the same way.
	isNew := !slices.Equal(libraries, private.LibrariesOf(s.forReplay))
	if !slices.Contains(managers, id) || !isNew {
		problem := "the WAL has records of custom resource manager " + id + ", which no library on this host provides"
		return fmt.Errorf("%s; install the extension that wrote them, or choose a later backup or an earlier target",
			strings.Join(append([]string{problem}, known.rejected...), "; "))
	}
	maps.Copy(s.forReplay, s.sources.Preloading(libraries))
	return s.signalRecovery()
}

// startWithLibraries starts a recovered server with those of the wanted libraries that work on this host. It returns a
// description of each omission.
func (s *tempServer) startWithLibraries(ctx context.Context, wanted private.Libraries) (omitted []string, err error) {
	found, err := s.findLoadable(ctx, wanted)
	if err != nil {
		return nil, err
	}
	s.forQueries = s.sources.Preloading(found.libraries)
	err = s.start(ctx)
	if err == nil || ctx.Err() != nil || len(found.libraries) == 0 {
		return found.rejected, err
	}
	// A library can also fail after it has been loaded. Most data can be read without it.
	s.forQueries = nil
	return append(found.rejected, fmt.Sprintf("the server does not start with %s (%v)", found.libraries, err)), s.start(ctx)
}

// warnOfLibraries returns a warning if the node's own server will not preload a library that the restored data was
// written with, and otherwise nil.
func (s *tempServer) warnOfLibraries() []string {
	// Without the node's configuration, its libraries are unknown.
	if s.sources.Own == nil {
		return nil
	}
	lacking := s.knownLibraries().Without(private.LibrariesOf(s.sources.Own))
	if len(lacking) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("the restored data was written with these libraries, which the spec does not preload: %s; "+
		"if a database uses them, add them to shared_preload_libraries before clients write to it", lacking)}
}

// mayNeedOtherManagers reports whether this host has a library with a custom WAL resource manager that the node's own
// server does not preload. The WAL since the backup may then have records that this server cannot replay.
func (s *tempServer) mayNeedOtherManagers(ctx context.Context) (bool, error) {
	own := private.LibrariesOf(s.sources.Own)
	all := s.knownLibraries().With(s.installedManagers(ctx)...)
	if len(all.Without(own)) == 0 {
		return false, nil
	}
	withOwn, err := s.findLoadable(ctx, own)
	if err != nil {
		return false, err
	}
	withAll, err := s.findLoadable(ctx, all)
	return len(withAll.managers) > len(withOwn.managers), err
}
