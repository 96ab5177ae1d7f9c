package specwatch

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/ramhq/ram/spec/specfile"
)

// dirsOf returns the directories whose contents can affect the spec.
func dirsOf(path string, loaded specfile.Loaded) []string {
	dirs := slices.Clone(loaded.Dirs)
	for _, file := range append(slices.Clone(loaded.Files), path) {
		dirs = append(dirs, linkDirs(file)...)
	}
	slices.Sort(dirs)
	return slices.Compact(dirs)
}

// linkDirs returns the directories that contain a file and each symbolic link in its path.
func linkDirs(path string) []string {
	abs, err := filepath.Abs(path)
	if err != nil {
		return nil
	}
	dirs := []string{filepath.Dir(abs)}
	// git-sync and Kubernetes replace a link to a directory above the file.
	for dir := filepath.Dir(abs); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if info, err := os.Lstat(dir); err == nil && info.Mode()&fs.ModeSymlink != 0 {
			dirs = append(dirs, filepath.Dir(dir))
		}
	}
	// If the file is itself a link, both its final target and its direct target, which may be a link too, can change.
	if real, err := filepath.EvalSymlinks(abs); err == nil && real != abs {
		dirs = append(dirs, filepath.Dir(real))
	}
	if target, err := os.Readlink(abs); err == nil {
		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(abs), target)
		}
		if target != abs {
			dirs = append(dirs, filepath.Dir(target))
		}
	}
	return dirs
}

// checkoutLock returns the path of index.lock if the Git work tree that contains path has one, or else "". Git holds
// this lock while it writes the files of a checkout, and does not remove it if it is killed meanwhile.
//
// See https://git-scm.com/docs/gitrepository-layout.
func checkoutLock(path string) string {
	if real, err := filepath.EvalSymlinks(path); err == nil {
		path = real
	}
	top := specfile.WorkTree(path)
	if top == "" {
		return ""
	}
	gitDir := filepath.Join(top, ".git")
	if info, err := os.Lstat(gitDir); err == nil && info.Mode().IsRegular() && info.Size() < 4096 { // a linked work tree
		text, _ := os.ReadFile(gitDir)
		if gitDir = strings.TrimSpace(strings.TrimPrefix(string(text), "gitdir:")); !filepath.IsAbs(gitDir) {
			gitDir = filepath.Join(top, gitDir)
		}
	}
	lock := filepath.Join(gitDir, "index.lock")
	if _, err := os.Lstat(lock); err != nil {
		return ""
	}
	return lock
}
