package specfile

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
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
	// maxFileBytes limits how much of a file is read. It exceeds the limit of package hclspec, which reports the error.
	maxFileBytes = 4<<20 + 1
	// maxTotalBytes limits the total size of a spec's files. It equals the API's limit.
	maxTotalBytes = 16 << 20
	// maxIncluded limits the number of files that a spec may read with file().
	maxIncluded = 1000
)

// disk reads files and records their paths.
//
// Two options restrict access. A guarded load must not disclose files that only root can read, because the spec's
// authors are less privileged than this process. A confined load reads an untrusted tree, such as a commit: all paths
// are relative to root and cannot leave it. readFiles and listed record the files and directories whose change may
// change the spec, including those that could not be read.
type disk struct {
	stdin     io.Reader
	guarded   bool
	root      string // absolute; empty if there is none
	confined  bool
	readFiles map[string]bool
	listed    map[string]bool
	// dirs are the directories of the spec's files. file() reads only below them or below root.
	dirs     []string
	included map[string]bool
	digests  map[string]string // Inputs.Files
	modules  map[string][]byte // the texts of Loaded.Modules
	size     int               // of all sources and modules, in bytes
	// legacy is the spec converted from a legacy ramd INI file; its Spec is nil if there was none.
	legacy ramdconf.Import
}

func newDisk(opts Options) *disk {
	d := &disk{
		stdin: opts.Stdin, guarded: opts.Guarded, confined: opts.Confined,
		readFiles: map[string]bool{}, listed: map[string]bool{}, included: map[string]bool{}, digests: map[string]string{},
		modules: map[string][]byte{},
	}
	if opts.Root != "" || opts.Confined {
		d.root = absolute(opts.Root)
	}
	return d
}

// locate returns the absolute path of a file that the caller or the spec names.
func (d *disk) locate(path string) string {
	if d.confined && !filepath.IsAbs(path) {
		return filepath.Join(d.root, path)
	}
	return absolute(path)
}

// within returns the path of a file relative to dir, and whether it is lexically inside dir.
func (d *disk) within(dir, path string) (string, bool) {
	inside, err := filepath.Rel(dir, d.locate(path))
	if d.confined && !filepath.IsLocal(path) {
		return "", false
	}
	return inside, dir != "" && err == nil && filepath.IsLocal(inside)
}

// open opens a file or directory that the caller names, without blocking.
func (d *disk) open(path string) (*os.File, error) {
	if !d.confined {
		return os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	}
	return openInside(d.root, path, path)
}

// stat returns information about a file that the caller names.
func (d *disk) stat(path string) (fs.FileInfo, error) {
	if !d.confined {
		return os.Stat(path)
	}
	f, err := d.open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return f.Stat()
}

func (d *disk) loaded(cluster *spec.Cluster, sources []hclspec.Source) Loaded {
	l := Loaded{
		Spec: cluster, Sources: sources, Legacy: d.legacy,
		Files: slices.Sorted(maps.Keys(d.readFiles)), Dirs: slices.Sorted(maps.Keys(d.listed)),
	}
	for _, name := range slices.Sorted(maps.Keys(d.modules)) {
		l.Modules = append(l.Modules, hclspec.Source{Name: name, Text: d.modules[name]})
	}
	return l
}

// read reads a file that is named on the command line.
func (d *disk) read(path string) ([]byte, error) {
	d.readFiles[d.locate(path)] = true
	// The user's own file may be a pipe, which the stricter checks below reject.
	if !d.guarded && !d.confined {
		f, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		return io.ReadAll(io.LimitReader(f, maxFileBytes))
	}
	f, err := d.open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, info, err := readRegular(f)
	if err != nil || d.confined {
		return text, err
	}
	// The caller may name a file that only root can read, but an author must not redirect that name with a link.
	if onlyRootMayRead(info) && !isInside(path, info) {
		return nil, fmt.Errorf("%s is a link to a file elsewhere that only root may read", path)
	}
	return text, nil
}

// include reads a file for the function file(). The file must be inside the root, or inside a directory that contains
// one of the spec's files.
func (d *disk) include(path string) ([]byte, error) {
	d.included[path] = true
	if len(d.included) > maxIncluded {
		return nil, denied(path, "the spec reads too many files")
	}
	base, inside, err := d.checkAccess(path)
	if err != nil {
		return nil, err
	}
	d.readFiles[d.locate(path)] = true
	f, err := openInside(base, inside, path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, info, err := readRegular(f)
	if err != nil {
		return nil, renamed(err, path)
	}
	if d.guarded && !d.confined && onlyRootMayRead(info) {
		return nil, denied(path, "only root may read it, and the spec is kept and shown by ramd; "+
			"give it a group if the spec needs it (chgrp postgres, chmod 0640)")
	}
	d.digests[inside] = fmt.Sprintf("%x", sha256.Sum256(text))
	return text, nil
}

// module reads the *.hcl files of a directory, under the same rules as include.
func (d *disk) module(dir string) ([]hclspec.Source, error) {
	base, inside, err := d.checkAccess(dir)
	if err != nil {
		return nil, err
	}
	d.listed[d.locate(dir)] = true
	f, err := openInside(base, inside, dir)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	names, err := f.Readdirnames(-1)
	if err != nil {
		return nil, renamed(err, dir)
	}
	slices.Sort(names)
	var sources []hclspec.Source
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return !isSpecFile(name) }) {
		text, err := d.include(filepath.Join(dir, name))
		if err != nil {
			return nil, err
		}
		if d.size += len(text); d.size > maxTotalBytes {
			return nil, errTooManyBytes
		}
		d.modules[filepath.Join(inside, name)] = text
		sources = append(sources, hclspec.Source{Name: filepath.Join(dir, name), Text: text})
	}
	if len(sources) == 0 {
		return nil, fmt.Errorf("directory %s has no *.hcl files", dir)
	}
	return sources, nil
}

func isSpecFile(name string) bool {
	return filepath.Ext(name) == ".hcl" && !strings.HasPrefix(name, ".")
}

var errTooManyBytes = fmt.Errorf("the files of the spec exceed %d MB in total; remove files that are not part of the spec", maxTotalBytes>>20)

// checkAccess returns an error if the spec may not read path. It returns the directory that symbolic links must not
// leave, and the path relative to that directory.
func (d *disk) checkAccess(path string) (base, inside string, err error) {
	found := false
	hidden := true // until a directory is found below which no part of the path begins with a dot
	for _, dir := range append(slices.Clip(d.dirs), d.root) {
		rel, ok := d.within(dir, path)
		if !ok {
			continue
		}
		if !found || dir == d.root { // the root takes precedence
			base = dir
			inside = rel
			found = true
		}
		hasHiddenPart := rel != "." && strings.Contains("/"+rel, "/.")
		hidden = hidden && hasHiddenPart
	}
	switch {
	case !found && d.root == "":
		return "", "", denied(path, "a spec reads only files in the spec's directory and below, unless it is in a Git "+
			"work tree (ramctrl) or inside --spec-root (ramd)")
	case !found:
		return "", "", denied(path, "a spec reads only files inside its repository")
	case hidden || linksIntoGit(base, inside):
		return "", "", denied(path, "a spec does not read hidden files")
	}
	return base, inside, nil
}

// linksIntoGit reports whether symbolic links lead into a .git directory, in which CI systems store credentials.
func linksIntoGit(base, inside string) bool {
	target, _ := filepath.EvalSymlinks(filepath.Join(base, inside))
	return slices.Contains(strings.Split(target, "/"), ".git")
}

func denied(path, reason string) error {
	return &fs.PathError{Op: "open", Path: path, Err: errors.New(reason)}
}

// renamed returns err with its file path replaced by path.
func renamed(err error, path string) error {
	if cause, ok := errors.AsType[*fs.PathError](err); ok {
		return &fs.PathError{Op: "open", Path: path, Err: cause.Err}
	}
	return err
}

// openInside opens a file without blocking and without leaving dir. Errors use shown as the file's name.
func openInside(dir, name, shown string) (*os.File, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, renamed(err, shown)
	}
	defer root.Close()
	f, err := root.OpenFile(cmp.Or(name, "."), os.O_RDONLY|syscall.O_NONBLOCK, 0)
	return f, renamed(err, shown)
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

// onlyRootMayRead reports whether a file is readable only by root.
func onlyRootMayRead(info fs.FileInfo) bool {
	owner, ok := info.Sys().(*syscall.Stat_t)
	groupMayRead := info.Mode()&0o040 != 0 && owner.Gid != 0
	othersMayRead := info.Mode()&0o004 != 0
	ownedByRoot := ok && owner.Uid == 0
	return ownedByRoot && !groupMayRead && !othersMayRead
}

// isInside reports whether path, after following symbolic links, stays inside its parent directory.
func isInside(path string, info fs.FileInfo) bool {
	root, err := os.OpenRoot(filepath.Dir(path))
	if err != nil {
		return false
	}
	defer root.Close()
	same, err := root.Stat(filepath.Base(path))
	return err == nil && os.SameFile(info, same)
}

// sources reads the files of the spec, and allows file() to read below their directories. With an error, it returns the
// sources that were read before it.
func (d *disk) sources(paths []string) ([]hclspec.Source, error) {
	files, err := d.expand(paths)
	if err != nil {
		return nil, err
	}
	var sources []hclspec.Source
	for _, path := range files {
		source, err := d.source(path)
		if err != nil {
			return sources, err
		}
		if d.size += len(source.Text); d.size > maxTotalBytes {
			return sources, errTooManyBytes
		}
		sources = append(sources, source)
		d.dirs = append(d.dirs, d.locate(filepath.Dir(source.Name)))
	}
	return sources, nil
}

// source reads one file of the spec, or standard input. An INI file of the legacy ramd is converted to HCL, and
// recorded in d.legacy.
func (d *disk) source(path string) (hclspec.Source, error) {
	if path == Stdin && !d.confined {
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
		// With version 0, the PostgreSQL version comes from the file, or else from this host.
		d.legacy, err = ramdconf.Read(text, 0, ramdconf.Installed)
		if err != nil {
			return hclspec.Source{}, fmt.Errorf("%s: %w", path, err)
		}
		text = hclspec.Encode(d.legacy.Spec)
	}
	return hclspec.Source{Name: path, Text: text}, nil
}

// expand replaces directories by their files, and removes duplicates.
func (d *disk) expand(paths []string) ([]string, error) {
	if len(paths) == 0 {
		return nil, errors.New("no spec was specified; specify a file, a directory or - for standard input")
	}
	var files []string
	seen := map[string]bool{}
	for _, path := range paths {
		inside, err := d.list(path)
		if err != nil {
			return nil, err
		}
		for _, file := range inside {
			if key := d.locate(file); !seen[key] {
				seen[key] = true
				files = append(files, file)
			}
		}
	}
	return files, nil
}

// list returns the spec files that a path names: the file itself, or those directly in the directory, sorted by name.
func (d *disk) list(path string) ([]string, error) {
	if path == Stdin && !d.confined {
		return []string{path}, nil
	}
	info, err := d.stat(path)
	if err != nil {
		d.readFiles[d.locate(path)] = true
		return nil, fmt.Errorf("read spec: %w", err)
	}
	if !info.IsDir() {
		return []string{path}, nil
	}
	d.listed[d.locate(path)] = true
	entries, err := os.ReadDir(d.locate(path)) // sorted by name
	if err != nil {
		return nil, fmt.Errorf("read spec: %w", err)
	}
	var files []string
	for _, entry := range entries {
		name := filepath.Join(path, entry.Name())
		if !isSpecFile(entry.Name()) {
			continue
		}
		info, err := d.stat(name)
		isFile := err == nil && !info.IsDir()
		// In a confined tree, a link that cannot be followed is reported when it is read.
		reportedLater := err != nil && d.confined
		if isFile || reportedLater {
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
