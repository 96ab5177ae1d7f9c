package specfile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
	"github.com/ramhq/ram/spec/ramdconf"
)

const (
	// maxFileBytes is how much of a file is read. It is more than package hclspec accepts, which then says so.
	maxFileBytes = 4<<20 + 1
	// maxTotalBytes is how much all files of a spec may have together. The API takes no larger ones.
	maxTotalBytes = 16 << 20
	// maxIncluded is how many files one spec may read with file().
	maxIncluded = 1000
)

// disk reads files, and keeps a list of them.
type disk struct {
	stdin     io.Reader
	guarded   bool
	readFiles map[string]bool
	listed    map[string]bool
	// dirs are the directories of the spec's files. file() reads only what is in them or below.
	dirs     []string
	included map[string]bool
	// older is what an INI file of the older ramd has become; its Spec is nil if there was none.
	older ramdconf.Import
}

func newDisk(opts Options) *disk {
	return &disk{stdin: opts.Stdin, guarded: opts.Guarded, readFiles: map[string]bool{}, listed: map[string]bool{}, included: map[string]bool{}}
}

func (d *disk) loaded(cluster *spec.Cluster, sources []hclspec.Source) Loaded {
	return Loaded{Spec: cluster, Sources: sources, Files: sortedKeys(d.readFiles), Dirs: sortedKeys(d.listed), Older: d.older}
}

// read reads a file that the command line names.
func (d *disk) read(path string) ([]byte, error) {
	d.readFiles[absolute(path)] = true
	if !d.guarded {
		f, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		return io.ReadAll(io.LimitReader(f, maxFileBytes))
	}
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, info, err := readRegular(f)
	if err == nil && onlyRootMayRead(info) && !isInside(path, info) {
		return nil, fmt.Errorf("%s is a link to a file elsewhere that only root may read", path)
	}
	return text, err
}

// include reads a file for file(): one in a directory of the spec's files or below. Links do not lead out of it.
func (d *disk) include(path string) ([]byte, error) {
	refuse := func(why string) ([]byte, error) {
		return nil, &fs.PathError{Op: "open", Path: path, Err: errors.New(why)}
	}
	if d.included[path] = true; len(d.included) > maxIncluded {
		return refuse("the spec reads too many files")
	}
	for _, dir := range d.dirs {
		inside, err := filepath.Rel(dir, absolute(path))
		if err != nil || !filepath.IsLocal(inside) {
			continue
		}
		if strings.HasPrefix(inside, ".") || strings.Contains(inside, "/.") {
			return refuse("file() does not read hidden files")
		}
		d.readFiles[absolute(path)] = true
		text, info, err := readInside(dir, inside)
		if cause := (*fs.PathError)(nil); errors.As(err, &cause) {
			return nil, &fs.PathError{Op: "open", Path: path, Err: cause.Err}
		}
		if err == nil && d.guarded && onlyRootMayRead(info) {
			return refuse("only root may read it, and the spec is kept and shown by ramd; give it a group if the spec needs it (chgrp postgres, chmod 0640)")
		}
		return text, err
	}
	return refuse("file() reads only files in the spec's directory and below")
}

func readInside(dir, name string) ([]byte, fs.FileInfo, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, nil, err
	}
	defer root.Close()
	f, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, nil, err
	}
	defer f.Close()
	return readRegular(f)
}

func readRegular(f *os.File) ([]byte, fs.FileInfo, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, info, &fs.PathError{Op: "open", Path: f.Name(), Err: errors.New("not a regular file")}
	}
	text, err := io.ReadAll(io.LimitReader(f, maxFileBytes))
	return text, info, err
}

// onlyRootMayRead reports whether a file is secret to everybody but root.
func onlyRootMayRead(info fs.FileInfo) bool {
	owner, ok := info.Sys().(*syscall.Stat_t)
	group := info.Mode()&0o040 != 0 && owner.Gid != 0
	return ok && owner.Uid == 0 && !group && info.Mode()&0o004 == 0
}

// isInside reports whether a path leads to a file in its own directory or below, through whatever links.
func isInside(path string, info fs.FileInfo) bool {
	root, err := os.OpenRoot(filepath.Dir(path))
	if err != nil {
		return false
	}
	defer root.Close()
	same, err := root.Stat(filepath.Base(path))
	return err == nil && os.SameFile(info, same)
}

func (d *disk) sources(paths []string) ([]hclspec.Source, error) {
	files, err := d.expand(paths)
	if err != nil {
		return nil, err
	}
	var sources []hclspec.Source
	total := 0
	for _, path := range files {
		source, err := d.source(path)
		if err != nil {
			return sources, err
		}
		if total += len(source.Text); total > maxTotalBytes {
			return sources, fmt.Errorf("the files of the spec have more than %d MB together; leave out what is no spec", maxTotalBytes>>20)
		}
		sources = append(sources, source)
		d.dirs = append(d.dirs, absolute(filepath.Dir(source.Name)))
	}
	return sources, nil
}

func (d *disk) source(path string) (hclspec.Source, error) {
	if path == Stdin {
		if d.stdin == nil {
			return hclspec.Source{}, errors.New("standard input cannot be read here; name a file")
		}
		text, err := io.ReadAll(io.LimitReader(d.stdin, maxFileBytes))
		if err != nil {
			return hclspec.Source{}, fmt.Errorf("read standard input: %w", err)
		}
		return hclspec.Source{Name: "<stdin>", Text: text}, nil
	}
	text, err := d.read(path)
	if err != nil {
		return hclspec.Source{}, fmt.Errorf("read spec: %w", err)
	}
	if ramdconf.Is(path, text) {
		if d.older, err = ramdconf.Read(text, 0, ramdconf.Installed); err != nil {
			return hclspec.Source{}, fmt.Errorf("%s: %w", path, err)
		}
		text = hclspec.Encode(d.older.Spec)
	}
	return hclspec.Source{Name: path, Text: text}, nil
}

// expand replaces directories by their files, and removes duplicates.
func (d *disk) expand(paths []string) ([]string, error) {
	if len(paths) == 0 {
		return nil, errors.New("no spec is named; name a file, a directory or - for standard input")
	}
	var files []string
	seen := map[string]bool{}
	for _, path := range paths {
		inside, err := d.list(path)
		if err != nil {
			return nil, err
		}
		for _, file := range inside {
			if key := absolute(file); !seen[key] {
				seen[key] = true
				files = append(files, file)
			}
		}
	}
	return files, nil
}

func (d *disk) list(path string) ([]string, error) {
	if path == Stdin {
		return []string{path}, nil
	}
	info, err := os.Stat(path)
	if err != nil {
		d.readFiles[absolute(path)] = true
		return nil, fmt.Errorf("read spec: %w", err)
	}
	if !info.IsDir() {
		return []string{path}, nil
	}
	d.listed[absolute(path)] = true
	entries, err := os.ReadDir(path) // sorted by name
	if err != nil {
		return nil, fmt.Errorf("read spec: %w", err)
	}
	var files []string
	for _, entry := range entries {
		name := filepath.Join(path, entry.Name())
		if filepath.Ext(name) != ".hcl" || strings.HasPrefix(entry.Name(), ".") {
			continue
		}
		if info, err := os.Stat(name); err == nil && !info.IsDir() {
			files = append(files, name)
		}
	}
	if len(files) == 0 {
		return nil, fmt.Errorf("directory %s has no *.hcl files; name the spec itself", path)
	}
	return files, nil
}

func absolute(path string) string {
	if path == Stdin {
		return path
	}
	abs, err := filepath.Abs(path)
	if err != nil {
		return filepath.Clean(path)
	}
	return abs
}

func sortedKeys(set map[string]bool) []string {
	var keys []string
	for key := range set {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	return keys
}
