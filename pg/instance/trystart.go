package instance

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/serverlog"
)

var (
	// ErrWouldNotStart is returned by TryStart if PostgreSQL would certainly fail to start.
	ErrWouldNotStart = errors.New("PostgreSQL would not start")
	// ErrDryRunFailed is returned by TryStart if the dry run failed for an unknown reason, which may not affect a real
	// start. The settings are the cause only if a dry run with other settings succeeds.
	ErrDryRunFailed = errors.New("a dry run of PostgreSQL's startup failed")
)

// TryStart performs a dry run to check whether the server would start with the given configuration files. It affects
// neither the data directory nor the server, which may be running. Any error other than ErrWouldNotStart and
// ErrDryRunFailed means that the check was inconclusive.
//
// TryStart runs the postmaster on an empty directory until the postmaster has read its configuration, loaded its
// libraries and certificates, and computed its shared memory size. TryStart does not check that enough memory is
// available, because the running server may be using the memory that a restart would free.
func (p *Process) TryStart(ctx context.Context, files pg.ConfigFiles) error {
	p.dryRunMu.Lock()
	defer p.dryRunMu.Unlock()
	dir := filepath.Join(p.SocketDir(), "trial")
	if err := p.prepareDryRun(dir, files); err != nil {
		return fmt.Errorf("prepare a dry run of the new configuration: %w", errors.Join(err, p.dir.User.RemoveAll(dir)))
	}
	defer p.dir.User.RemoveAll(dir)
	var output bytes.Buffer
	var lines []string
	err := p.dir.Run(ctx, program.Command{
		Program: "postgres", Args: p.dryRunArgs(dir), Stdout: &output,
		Line: func(text string) bool { lines = append(lines, text); return true },
	})
	messages := strings.Join(serverlog.ErrorLines(lines), "; ")
	if p.cfg.Major < earlyMemorySize && strings.Contains(messages, dryRunEnd) {
		err = nil
	}
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	// Without a message of the server, the failure reveals nothing about the configuration.
	case err != nil && messages == "":
		return fmt.Errorf("test the new configuration: %w", err)
	case err != nil:
		// reason is set if the messages have a known cause, such as an invalid setting or a missing library.
		if _, reason := serverlog.Diagnose(messages); reason != nil {
			return fmt.Errorf("%w: %w: %s", ErrWouldNotStart, reason, messages)
		}
		return fmt.Errorf("%w: %s", ErrDryRunFailed, messages)
	}
	return p.checkHugePages(files, strings.TrimSpace(output.String()))
}

const (
	// earlyMemorySize is the first major version that computes and prints the size of its shared
	// memory (postgres -C) after it has loaded its libraries.
	earlyMemorySize = 15
	// dryRunEnd is the error with which a successful dry run exits on versions before earlyMemorySize. The dry-run
	// directory has no pg_notify, which is the first directory that the postmaster opens after it has read its
	// configuration and created shared memory.
	dryRunEnd = `could not open directory "pg_notify"`
)

// dryRunArgs returns the arguments of the dry run. With -C, the postmaster prints the number of huge pages and exits.
// Earlier versions create their shared memory and sockets before they reach dryRunEnd, so those are minimized.
func (p *Process) dryRunArgs(dir string) []string {
	args := []string{
		"-D", dir, "-c", "log_destination=stderr", "-c", "logging_collector=off", "-c", "lc_messages=C",
		"-c", "log_line_prefix=", "-c", "listen_addresses=",
	}
	if p.cfg.Major >= earlyMemorySize {
		return append(args, "-C", "shared_memory_size_in_huge_pages")
	}
	return append(args, "-c", "unix_socket_directories=", "-c", "shared_buffers=1MB", "-c", "huge_pages=off")
}

// prepareDryRun creates a minimal data directory that is sufficient for the postmaster to read its configuration.
func (p *Process) prepareDryRun(dir string, files pg.ConfigFiles) error {
	if err := p.dir.State.Prepare(); err != nil {
		return err
	}
	if err := p.dir.User.RemoveAll(dir); err != nil {
		return err
	}
	for _, path := range []string{dir, filepath.Join(dir, "global")} {
		if err := p.dir.User.MakeDir(path); err != nil {
			return err
		}
	}
	contents := map[string][]byte{"postgresql.conf": []byte(files.Managed)}
	for _, name := range []string{"PG_VERSION", "global/pg_control"} {
		content, exists, err := p.dir.User.ReadFile(filepath.Join(p.cfg.DataDir, name))
		if err != nil || !exists {
			return errors.Join(err, fmt.Errorf("read %s of the data directory", name))
		}
		contents[name] = content
	}
	for name, content := range contents {
		if err := p.dir.User.WriteFile(filepath.Join(dir, name), content); err != nil {
			return err
		}
	}
	return p.linkForeignFiles(dir)
}

// linkForeignFiles symlinks the files that are not PostgreSQL's own, such as certificates, into the dry-run directory,
// because the configuration may refer to them by relative path.
func (p *Process) linkForeignFiles(dir string) error {
	entries, err := p.dir.User.ReadDir(p.cfg.DataDir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if isServerFile(entry.Name()) {
			continue
		}
		if err := p.dir.User.Symlink(filepath.Join(p.cfg.DataDir, entry.Name()), filepath.Join(dir, entry.Name())); err != nil {
			return err
		}
	}
	return nil
}

func isServerFile(name string) bool {
	for _, prefix := range []string{"postmaster.", "postgresql.", "ram."} {
		if strings.HasPrefix(name, prefix) {
			return true
		}
	}
	return datadir.IsServerState(name) || strings.HasSuffix(name, ".signal")
}

// checkHugePages returns ErrWouldNotStart if the server requires huge pages and the kernel has too few in total. needed
// is the required number as printed by PostgreSQL; it is empty for older versions.
func (p *Process) checkHugePages(files pg.ConfigFiles, needed string) error {
	entries, err := pg.ParseConf(files.Managed)
	if err != nil {
		return err
	}
	settings := pg.EffectiveConf(entries)
	hugePages, _ := pg.LookupSetting("huge_pages", p.cfg.Major)
	// The kernel settings below describe only pages of the default size.
	if hugePages.Normalize(settings["huge_pages"]) != "on" || settings["huge_page_size"] != "" {
		return nil
	}
	available, known := kernelHugePages()
	count, _ := strconv.Atoi(needed)
	enough := available > 0 && count <= available // without a count, any number may suffice
	if !known || enough {
		return nil
	}
	return fmt.Errorf("%w: with huge_pages = on it needs %d huge pages, and the kernel has %d: "+
		"raise vm.nr_hugepages, or set huge_pages = try", ErrWouldNotStart, max(count, 1), available)
}

// kernelHugePages returns the maximum number of huge pages of the default size. It returns false if the kernel does
// not report it.
func kernelHugePages() (number int, known bool) {
	text, err := os.ReadFile("/proc/sys/vm/nr_hugepages")
	if err != nil {
		return 0, false
	}
	reserve, _ := os.ReadFile("/proc/sys/vm/nr_overcommit_hugepages")
	static, err := strconv.Atoi(strings.TrimSpace(string(text)))
	dynamic, _ := strconv.Atoi(strings.TrimSpace(string(reserve)))
	return static + dynamic, err == nil
}
