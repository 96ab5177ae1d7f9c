package datadir

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// filesIn returns the regular files at or below path that are not empty.
func (s *KeptStore) filesIn(path string) (files []string, _ error) {
	add := func(file string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() && info.Size() > 0 {
			files = append(files, file)
		}
		return err
	}
	err := s.dir.User.Do(func() error { return filepath.Walk(path, add) })
	return files, err
}

// uniqueEntries returns those foreignEntries of a former data directory that may have the only copy of a file (S7),
// because Path lacks it or has other content, or because it cannot be read.
func (s *KeptStore) uniqueEntries(dir string) ([]string, error) {
	entries, err := foreignEntries(s.dir.User, dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	isUnique := func(file string) bool {
		current := s.digestOf(s.dir.Path + strings.TrimPrefix(file, dir))
		return current == nil || !bytes.Equal(current, s.digestOf(file))
	}
	return slices.DeleteFunc(entries, func(entry string) bool {
		files, err := s.filesIn(entry)
		return err == nil && !slices.ContainsFunc(files, isUnique)
	}), err
}

// digestOf returns the digest of a regular file, or nil if it cannot be read.
func (s *KeptStore) digestOf(path string) []byte {
	file, err := s.dir.User.OpenRegular(path)
	if err != nil {
		return nil
	}
	defer file.Close()
	digest := sha256.New()
	if _, err := io.Copy(digest, file); err != nil {
		return nil
	}
	return digest.Sum(nil)
}

// SaveForeign saves an operator's files in the data directory from pg_rewind, which deletes or overwrites them. inSource
// has the names in the top level of the source's data directory. SaveForeign must be called within Change.
//
// The caller passes the returned path to Discard afterwards, which retains the files that Path no longer has. The path
// is named like a replaced data directory, so that RemoveReplaced does the same after a kill (S9).
func (s *KeptStore) SaveForeign(inSource []string) (saved string, _ error) {
	entries, err := foreignEntries(s.dir.User, s.dir.Path)
	if err != nil {
		return "", err
	}
	inUse, err := s.tablespaces.InUse("")
	if err != nil {
		return "", err
	}
	saved, err = s.asideName(Build{})
	if err != nil {
		return "", err
	}
	for _, entry := range entries {
		name := filepath.Base(entry)
		if name == "lost+found" || containsAny(entry, inUse) {
			continue // it belongs to the file system, or has a tablespace or the WAL
		}
		if err := s.saveEntry(entry, saved, slices.Contains(inSource, name)); err != nil {
			return "", errors.Join(fmt.Errorf("save %s, which pg_rewind would replace: %w; move it out of the data "+
				"directory", entry, err), s.dir.User.RemoveAll(saved))
		}
	}
	return saved, nil
}

// saveEntry durably gives the files of an entry of the data directory the same paths below saved.
func (s *KeptStore) saveEntry(entry, saved string, isInSource bool) error {
	as := s.dir.User
	files, err := s.filesIn(entry)
	if err != nil || len(files) == 0 {
		return err
	}
	if err := as.MakeDir(saved); err != nil {
		return err
	}
	changedDirs := map[string]bool{filepath.Dir(saved): true}
	for _, file := range files {
		to := saved + strings.TrimPrefix(file, s.dir.Path)
		if err := as.MakeParents(to); err != nil {
			return err
		}
		for dir := filepath.Dir(to); !changedDirs[dir]; dir = filepath.Dir(dir) {
			changedDirs[dir] = true
		}
		// A hard link needs no space, but pg_rewind overwrites a file in place if the source has it.
		if !isInSource && as.Do(func() error { return os.Link(file, to) }) == nil {
			continue
		}
		if err := as.CopyFile(file, to); err != nil {
			return err
		}
	}
	for dir := range changedDirs {
		if err := as.SyncDir(dir); err != nil {
			return err
		}
	}
	return nil
}
