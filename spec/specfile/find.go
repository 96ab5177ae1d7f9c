package specfile

import (
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
)

// namedCluster matches the header of a cluster block with a name. Unlike the parser, it also finds one in a file with
// syntax errors, which must be reported and not skipped.
var namedCluster = regexp.MustCompile(`(?m)^[ \t]*cluster[ \t]+"?([^\s"{=]+)`)

// Find returns the paths of all specs in dir and below, sorted, each beginning with dir. A directory is one spec if the
// cluster blocks in its *.hcl files all have the same name. If the names differ, each file with a named cluster block
// is a spec. Modules, hidden directories and links to directories are skipped. Find returns an error if a directory or
// file cannot be read.
func Find(dir string) ([]string, error) {
	return find(dir, func(name string) bool { return !strings.HasPrefix(name, ".") })
}

// FindNearest is like Find, but returns the specs of one directory: dir itself or, if dir has none, its nearest parent
// within the same Git work tree that has some. dir must be absolute.
func FindNearest(dir string) ([]string, error) {
	top := cmp.Or(WorkTree(dir), dir)
	for {
		specs, err := find(dir, func(string) bool { return false })
		if err != nil || len(specs) > 0 {
			return specs, err
		}
		if dir == top || dir == filepath.Dir(dir) {
			return nil, nil
		}
		dir = filepath.Dir(dir)
	}
}

// find implements Find. It searches only the subdirectories for whose names enters returns true.
func find(dir string, enters func(name string) bool) ([]string, error) {
	files, names := map[string][]string{}, map[string][]string{} // by directory
	err := fs.WalkDir(os.DirFS(dir), ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && path != "." && !enters(entry.Name()):
			return fs.SkipDir
		case entry.IsDir() || !isSpecFile(entry.Name()):
			return nil
		}
		path = filepath.Join(dir, path)
		name, err := clusterName(path)
		if parent := filepath.Dir(path); name != "" {
			files[parent], names[parent] = append(files[parent], path), append(names[parent], name)
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("find the specs in %s: %w", dir, err)
	}
	var specs []string
	for parent := range files {
		if len(slices.Compact(names[parent])) == 1 {
			specs = append(specs, parent)
		} else {
			specs = append(specs, files[parent]...)
		}
	}
	slices.Sort(specs)
	return specs, nil
}

// clusterName returns the name of the first cluster block of a file, or "" if it has none or is not a regular file.
func clusterName(path string) (string, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return "", err
	}
	defer f.Close()
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		return "", err
	}
	text, err := io.ReadAll(io.LimitReader(f, maxFileBytes))
	if match := namedCluster.FindSubmatch(text); match != nil {
		return string(match[1]), err
	}
	return "", err
}
