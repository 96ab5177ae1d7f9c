package backups

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// asPostgres calls do with the file permissions of a node's PostgreSQL user, which a SQL superuser also has.
func asPostgres(c *cluster.Cluster, t *testing.T, name string, do func() error) {
	t.Helper()
	info, err := os.Stat(c.DataDir(name))
	if err != nil {
		t.Fatal(err)
	}
	owner := info.Sys().(*syscall.Stat_t)
	as := sysuser.User{Name: "postgres", UID: owner.Uid, GID: owner.Gid, Other: true}
	if err := as.Do(do); err != nil {
		t.Fatal(err)
	}
}

// rootOwnedDirectory creates a root-owned directory like /etc/systemd/system, and returns a function that lists it.
func rootOwnedDirectory(t *testing.T, c *cluster.Cluster) (dir string, list func() string) {
	t.Helper()
	dir = filepath.Join(c.Dir("a"), "system")
	private := filepath.Join(dir, "private")
	for _, path := range []string{dir, private} {
		if err := os.Mkdir(path, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(private, "key"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(private, 0o700); err != nil {
		t.Fatal(err)
	}
	return dir, func() string {
		var lines []string
		err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			info, err := entry.Info()
			lines = append(lines, fmt.Sprint(path, " ", info.Mode(), " ", info.Sys().(*syscall.Stat_t).Uid))
			return err
		})
		if err != nil {
			t.Error(err)
		}
		return strings.Join(lines, "\n")
	}
}

// superuserIsNotRoot checks that a SQL superuser cannot exploit ramd's root privileges. Node a is the primary and has a
// tablespace, and autovacuum is off.
func superuserIsNotRoot(c *cluster.Cluster) func(t *testing.T) {
	return func(t *testing.T) {
		if os.Geteuid() != 0 {
			t.Skip("needs root")
		}
		rootOwned, list := rootOwnedDirectory(t, c)
		before := list()

		// Replace ramd's files with symbolic links while it is stopped.
		c.Stop("b")
		run := filepath.Join(c.StateDir("b"), "run")
		asPostgres(c, t, "b", func() error {
			for name, target := range map[string]string{
				"wal-ahead": "private", "wal.shut": "nologin",
				"password.ram-tmp": "private/key", "trial": "private",
			} {
				path := filepath.Join(run, name)
				if err := os.Rename(path, path+".moved"); err != nil && !os.IsNotExist(err) {
					return err
				}
				if err := os.Symlink(filepath.Join(rootOwned, target), path); err != nil {
					return err
				}
			}
			return nil
		})
		c.Start("b")
		c.CheckHealthy()
		if diff := cmp.Diff(before, list()); diff != "" {
			t.Errorf("ramd followed links (-before +after):\n%s", diff)
		}

		// Point a tablespace at root's configuration, for cloning to another host.
		c.Exec("a", "CHECKPOINT") // the clone's own checkpoint could not write pages of that tablespace
		link, target := "", ""
		asPostgres(c, t, "a", func() (err error) {
			links, err := filepath.Glob(filepath.Join(c.DataDir("a"), "pg_tblspc", "*"))
			if err != nil || len(links) != 1 {
				return fmt.Errorf("%v tablespaces, %w", links, err)
			}
			link = links[0]
			if target, err = os.Readlink(link); err != nil {
				return err
			}
			return replaceLink(filepath.Join(rootOwned, "ssh.service.d"), link)
		})
		c.CtlOK("reinit", "b", "--auto-approve", "--detach")
		c.AwaitLog("b", "create it manually")
		if diff := cmp.Diff(before, list()); diff != "" {
			t.Errorf("a clone created files as root (-before +after):\n%s", diff)
		}
		asPostgres(c, t, "a", func() error { return replaceLink(target, link) })
		c.CheckHealthy()
		// Wait for leadership to leave the primary's node, because an operator's command could fail during the
		// transfer.
		c.Until("node b is the Raft leader again", func() bool { return c.Leader() == "b" })
	}
}

func replaceLink(target, link string) error {
	if err := os.Remove(link); err != nil {
		return err
	}
	return os.Symlink(target, link)
}
