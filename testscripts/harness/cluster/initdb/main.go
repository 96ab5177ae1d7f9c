// Initdb replaces PostgreSQL's initdb in cluster tests. It copies a template data directory, which takes a fifth of the
// CPU time.
//
// The directory in which it is installed must contain "postgres", a symbolic link into a real installation, and
// "templates", a subdirectory that PostgreSQL's user can write. The first call with a set of options creates the
// template for those options with the real initdb. Each copy gets its own system identifier and superuser password.
package main

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

func main() {
	if err := initdb(filepath.Dir(os.Args[0]), os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "initdb:", err)
		os.Exit(1)
	}
}

// initdb accepts the arguments that ramd passes: "-D DIRECTORY" first, and "--pwfile=FILE" among the others. It
// leaves --show to the real initdb.
func initdb(binDir string, args []string) error {
	postgres, err := os.Readlink(filepath.Join(binDir, "postgres"))
	if err != nil {
		return err
	}
	installed := filepath.Join(filepath.Dir(postgres), "initdb")
	if slices.Contains(args, "--show") {
		return syscall.Exec(installed, append([]string{installed}, args...), os.Environ())
	}
	at := slices.IndexFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "--pwfile=") })
	if at < 2 || args[0] != "-D" {
		return fmt.Errorf("unexpected arguments %q", args)
	}
	dataDir := args[1]
	password, err := os.ReadFile(strings.TrimPrefix(args[at], "--pwfile="))
	if err != nil {
		return err
	}
	key := sha256.Sum256(fmt.Append(nil, os.Geteuid(), args[2:at], args[at+1:]))
	template := filepath.Join(binDir, "templates", fmt.Sprintf("%x", key[:8]))
	if err := ensureTemplate(template, installed, args[2:]); err != nil {
		return err
	}
	if err := run("", "cp", "-a", template+"/.", dataDir); err != nil {
		return err
	}
	if err := renewSystemID(dataDir); err != nil {
		return err
	}
	literal := strings.ReplaceAll(strings.TrimSuffix(string(password), "\n"), "'", "''")
	return run("ALTER ROLE CURRENT_USER PASSWORD '"+literal+"'\n", postgres, "--single", "-F", "-D", dataDir,
		"-c", "exit_on_error=on", "-c", "shared_buffers=1MB", "template1")
}

// ensureTemplate creates the template with the real initdb, unless it exists. Concurrent calls wait for the first.
func ensureTemplate(template, program string, options []string) error {
	lock, err := os.Create(template + ".lock")
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return err
	}
	if _, err := os.Stat(template); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	// A test may kill this process at any time, so the template appears atomically.
	partial, err := os.MkdirTemp(filepath.Dir(template), "partial")
	if err != nil {
		return err
	}
	if err := run("", program, append([]string{"-D", partial}, options...)...); err != nil {
		return err
	}
	return os.Rename(partial, template)
}

// renewSystemID writes a random system identifier to pg_control and to the header of each WAL segment.
//
// See ControlFileData in PostgreSQL's src/include/catalog/pg_control.h, and XLogLongPageHeaderData in
// src/include/access/xlog_internal.h.
func renewSystemID(dataDir string) error {
	const xlpSysidOffset = 24
	id := binary.NativeEndian.AppendUint64(nil, rand.Uint64()>>2|1<<62)

	path := filepath.Join(dataDir, "global", "pg_control")
	control, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	// The CRC covers everything before it. Its offset depends on the version.
	checksum := func(n int) uint32 { return crc32.Checksum(control[:n], crc32.MakeTable(crc32.Castagnoli)) }
	crcOffset := len(id)
	for binary.NativeEndian.Uint32(control[crcOffset:]) != checksum(crcOffset) {
		if crcOffset += 4; crcOffset+4 > len(control) {
			return fmt.Errorf("%s has no valid CRC", path)
		}
	}
	copy(control, id)
	binary.NativeEndian.PutUint32(control[crcOffset:], checksum(crcOffset))
	if err := os.WriteFile(path, control, 0o600); err != nil {
		return err
	}

	segments, _ := filepath.Glob(filepath.Join(dataDir, "pg_wal", "0*"))
	for _, segment := range segments {
		file, err := os.OpenFile(segment, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		_, err = file.WriteAt(id, xlpSysidOffset)
		if err := errors.Join(err, file.Close()); err != nil {
			return err
		}
	}
	return nil
}

// run runs a program. The error includes its output.
func run(stdin, program string, args ...string) error {
	cmd := exec.Command(program, args...)
	cmd.Stdin = strings.NewReader(stdin)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", program, err, out)
	}
	return nil
}
