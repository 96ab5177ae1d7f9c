package program

import (
	"context"
	"debug/elf"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Directories are the locations of an installation's files other than its programs.
type Directories struct {
	// Libraries has the loadable modules, and is the value of $libdir. Shared has the directory "extension".
	Libraries, Shared string
}

// Directories runs pg_config. It returns an error if that program is missing, as some packages omit it.
func (r Runner) Directories(ctx context.Context) (Directories, error) {
	var out strings.Builder
	err := r.Run(ctx, Command{Program: "pg_config", Args: []string{"--pkglibdir", "--sharedir"}, Stdout: &out})
	if err != nil {
		return Directories{}, err
	}
	libraries, shared, _ := strings.Cut(strings.TrimSpace(out.String()), "\n")
	return Directories{Libraries: libraries, Shared: shared}, nil
}

// HasLibrary reports whether a server would find a loadable module. searchPath is its dynamic_library_path, which may be
// empty, and libDir is Directories.Libraries.
//
// See https://www.postgresql.org/docs/current/xfunc-c.html#XFUNC-C-DYNLOAD.
func HasLibrary(searchPath, libDir, library string) bool {
	name := strings.TrimPrefix(library, "$libdir/")
	return IsInstalled(searchPath, "$libdir", libDir, name, name+".so")
}

// LibrariesThatCall returns the names of the loadable modules that import a function of the server. dirs are the items
// of a dynamic_library_path. Unreadable files are omitted, and so is $libdir if the installation lacks pg_config.
func (r Runner) LibrariesThatCall(ctx context.Context, function string, dirs []string) (names []string) {
	installed, err := r.Directories(ctx)
	for _, dir := range dirs {
		if rest, isInLibDir := strings.CutPrefix(dir, "$libdir"); isInLibDir && err == nil {
			dir = installed.Libraries + rest
		}
		entries, _ := r.User.ReadDir(dir)
		for _, entry := range entries {
			name, isModule := strings.CutSuffix(entry.Name(), ".so")
			if isModule && r.imports(filepath.Join(dir, entry.Name()), function) {
				names = append(names, name)
			}
		}
	}
	return names
}

// imports reports whether a shared library can be read, and needs a symbol from the program that loads it.
func (r Runner) imports(path, symbol string) bool {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return false
	}
	file, err := r.User.OpenRegular(path)
	if err != nil {
		return false
	}
	defer file.Close()
	library, err := elf.NewFile(file)
	if err != nil {
		return false
	}
	imported, _ := library.ImportedSymbols()
	return slices.ContainsFunc(imported, func(s elf.ImportedSymbol) bool { return s.Name == symbol })
}

// IsInstalled reports whether a file is in a search path such as dynamic_library_path, in which macro stands for dir.
func IsInstalled(searchPath, macro, dir string, names ...string) bool {
	for in := range strings.SplitSeq(searchPath+":"+macro, ":") {
		for _, name := range names {
			if !filepath.IsAbs(name) {
				name = filepath.Join(strings.Replace(in, macro, dir, 1), name)
			}
			if info, err := os.Stat(name); err == nil && filepath.IsAbs(name) && !info.IsDir() {
				return true
			}
		}
	}
	return false
}
