package program

import (
	"context"
	"os"
	"path/filepath"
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
