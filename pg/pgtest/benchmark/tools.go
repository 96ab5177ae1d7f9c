package benchmark

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// PgBackRest runs pgBackRest on a server and a repository, without configuration file and log.
type PgBackRest struct{ DataDir, SocketDir string }

// PgBackRest returns a PgBackRest for the server.
func (s *Server) PgBackRest() PgBackRest { return PgBackRest{DataDir: s.Data(), SocketDir: s.Dir} }

// FindPgBackRest reports whether pgBackRest is installed, and prints a message if it is not.
func FindPgBackRest(b *testing.B) bool {
	b.Helper()
	if _, err := exec.LookPath("pgbackrest"); err == nil {
		return true
	}
	// The messages of a skipped benchmark are not shown, so this one goes to stderr.
	fmt.Fprintln(os.Stderr, "pgbackrest is not installed: apt-get install pgbackrest")
	return false
}

// Command returns a command of pgBackRest on the repository in a directory.
func (p PgBackRest) Command(b *testing.B, dir, command string, args ...string) *exec.Cmd {
	b.Helper()
	return CommandAsPostgres(b, "pgbackrest", append(p.Args(dir), append(args, command)...)...)
}

// Args returns the arguments of all commands that use the server's data directory.
func (p PgBackRest) Args(dir string) []string {
	return append(p.commonArgs(dir), "--pg1-path="+p.DataDir)
}

// commonArgs returns the arguments of all commands.
func (p PgBackRest) commonArgs(dir string) []string {
	return []string{
		"--no-config", "--stanza=bench", "--repo1-path=" + filepath.Join(dir, "repo"), "--lock-path=" + filepath.Join(dir, "lock"),
		"--log-level-file=off", "--log-level-console=warn",
	}
}

// Prepare creates a repository without a connection to the server.
func (p PgBackRest) Prepare(b *testing.B, dir string) {
	b.Helper()
	MustRun(b, p.Command(b, dir, "stanza-create", "--no-online"))
}

// Backup returns the command for a full backup with two processes. The backup includes no WAL: pgBackRest relies on the
// WAL archive, and the benchmark has no archive.
func (p PgBackRest) Backup(b *testing.B, dir string, args ...string) *exec.Cmd {
	b.Helper()
	return p.Command(b, dir, "backup", append(args, "--pg1-socket-path="+p.SocketDir, "--pg1-user=postgres",
		"--process-max=2", "--compress-type=zst",
		"--start-fast", "--no-archive-check", "--type=full", "--no-expire-auto", "--repo1-retention-full=9")...)
}

// Restore returns the command that restores the only backup to a new directory.
func (p PgBackRest) Restore(b *testing.B, dir, into string) *exec.Cmd {
	b.Helper()
	return CommandAsPostgres(b, "pgbackrest", append(p.commonArgs(dir), "--pg1-path="+into, "--process-max=2", "--type=none", "restore")...)
}

// PgBaseBackup returns a command that runs pg_basebackup and writes tar files.
func PgBaseBackup(b *testing.B, s *Server, into, compress string) *exec.Cmd {
	b.Helper()
	return Program(b, "pg_basebackup", "-h", Address, "-U", "postgres", "-Ft", "-X", "fetch", "-c", "fast", "-D", into, "--compress="+compress)
}
