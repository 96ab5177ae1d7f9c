package hostfile_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hostfile"
)

const postgres, mallory = 71, 72 // user IDs

// host returns a host on which ramd runs as root, with the given policy file.
func host(t *testing.T, text string) hostfile.Host {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	file := filepath.Join(t.TempDir(), "host.hcl")
	write(t, file, text)
	return hostfile.New(file, "/var/lib/ram/demo/a")
}

func write(t *testing.T, file, text string) {
	t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestDirectoriesAreAllowedByTheHost(t *testing.T) {
	h := host(t, `data_dirs = ["/big/*/postgres"]`)
	for dir, allowed := range map[string]bool{
		"/var/lib/postgresql/15/main": true, "/var/lib/pgsql/data": true, "/srv/pg": true, "/var/lib/ram/demo/a/postgres": true,
		"/big/disk1/postgres": true, "/big/disk1/postgres/15": true, "/big/disk1": false, "/big/disk1/other": false,
		"/etc/systemd/system/ssh.service.d": false, "/var/lib/postgresql-not": false, "/root/.ssh": false, "/": false,
	} {
		if err := h.CheckDataDir(dir, false); (err == nil) != allowed {
			t.Errorf("%s: %v", dir, err)
		}
		if err := h.CheckDataDir(dir, true); err != nil {
			t.Errorf("%s, in use: %v", dir, err)
		}
	}
	err := h.CheckDataDir("/etc/cron.d/x", false)
	if want := `data_dirs = ["/big/*/postgres", "/etc/cron.d/x"] into ` + h.Path; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%v does not contain %s", err, want)
	}
}

func TestBinDirMustNotBeWritableByOthers(t *testing.T) {
	h := host(t, "")
	dir := t.TempDir() // below a directory with the sticky bit
	bin := filepath.Join(dir, "opt", "bin")
	if err := os.MkdirAll(bin, 0o755); err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(bin, "postgres")
	write(t, program, "#!/bin/sh")
	check := func(name string, allowed bool, change func() error) {
		t.Helper()
		if err := change(); err != nil {
			t.Fatal(err)
		}
		if err := h.CheckBinDir(bin, postgres, false); (err == nil) != allowed {
			t.Errorf("%s: %v", name, err)
		}
	}
	check("owned by root", true, func() error { return nil })
	check("owned by PostgreSQL's user", true, func() error { return os.Chown(program, postgres, postgres) })
	check("owned by another user", false, func() error { return os.Chown(program, mallory, 0) })
	check("in a directory of another user", false, func() error { _ = os.Chown(program, 0, 0); return os.Chown(bin, mallory, 0) })
	check("below a directory of another user", false, func() error { _ = os.Chown(bin, 0, 0); return os.Chown(filepath.Dir(bin), mallory, 0) })
	check("below a directory that is world-writable", false,
		func() error { _ = os.Chown(filepath.Dir(bin), 0, 0); return os.Chmod(filepath.Dir(bin), 0o777) })
	link := filepath.Join(dir, "link")
	if err := os.Symlink(bin, link); err != nil {
		t.Fatal(err)
	}
	if err := h.CheckBinDir(link, postgres, false); err == nil {
		t.Error("a link to such a directory is allowed")
	}
	other := filepath.Join(dir, "other")
	if err := os.Symlink("/usr", other); err != nil {
		t.Fatal(err)
	}
	for owner, allowed := range map[int]bool{0: true, mallory: false} {
		if err := os.Lchown(other, owner, 0); err != nil {
			t.Fatal(err)
		}
		if reason := hostfile.ReplaceableReason(filepath.Join(other, "bin", "env"), postgres); (reason == "") != allowed {
			t.Errorf("through a link of user %d: %s", owner, reason)
		}
	}
	write(t, h.Path, `bin_dirs = ["`+bin+`"]`)
	check("listed in bin_dirs", true, func() error { return nil })
}

func TestUsersAndRepositoriesAreAllowedByTheHost(t *testing.T) {
	h := host(t, `users = ["pg15"]`)
	for name, allowed := range map[string]bool{"": true, "postgres": true, "pg15": true, "alice": false} {
		if err := h.CheckUser(name, false); (err == nil) != allowed {
			t.Errorf("user %s: %v", name, err)
		}
	}
	for url, allowed := range map[string]bool{
		"file:///srv/backups": true, "s3://bucket/x": true, "file:///etc/cron.d": false, "file:///srv/../etc/cron.d": false, "file:///proc/self/root/etc": false,
	} {
		if err := h.CheckRepository(spec.Repository{URL: url}); (err == nil) != allowed {
			t.Errorf("%s: %v", url, err)
		}
	}
	for file, allowed := range map[string]bool{"/etc/ram/backup.key": true, "/etc/shadow": false, "/root/.ssh/id_ed25519": false} {
		if err := h.CheckRepository(spec.Repository{URL: "s3://bucket", Encryption: &spec.Encryption{KeyFile: file}}); (err == nil) != allowed {
			t.Errorf("%s: %v", file, err)
		}
	}
	if err := hostfile.CheckRegular("/dev/zero"); err == nil {
		t.Error("/dev/zero is accepted as a key file")
	}
}

func TestCommandsAreAllowedByTheHost(t *testing.T) {
	h := host(t, `commands = ["/usr/local/bin/page", "/opt/oncall"]`)
	for program, allowed := range map[string]bool{
		"/usr/local/bin/page": true, "/opt/oncall/bin/page": true, "/bin/sh": false, "/usr/local/bin/../../../bin/sh": false,
	} {
		if err := h.CheckCommand(program, false); (err == nil) != allowed {
			t.Errorf("%s: %v", program, err)
		}
	}
	notRoot := h
	notRoot.Unrestricted = true
	if err := notRoot.CheckCommand("/bin/sh", false); err != nil {
		t.Errorf("an unrestricted data node rejects the command: %v", err)
	}
	if err := notRoot.CheckCommand("/bin/sh", true); err == nil {
		t.Error("an unrestricted witness allows any command")
	}
}

func TestAFileThatOthersCanWriteAllowsNothing(t *testing.T) {
	h := host(t, hostfile.AllowAll)
	if err := h.CheckDataDir("/etc/x", false); err != nil {
		t.Error(err)
	}
	for name, change := range map[string]func() error{
		"writable by all":           func() error { return os.Chmod(h.Path, 0o666) },
		"owned by another user":     func() error { return os.Chown(h.Path, mallory, 0) },
		"with an unknown attribute": func() error { return os.WriteFile(h.Path, []byte("data_dir = 1"), 0o644) },
		"with a relative path":      func() error { return os.WriteFile(h.Path, []byte(`data_dirs = ["u01"]`), 0o644) },
	} {
		if err := os.Chmod(h.Path, 0o644); err != nil {
			t.Fatal(err)
		}
		if err := os.Chown(h.Path, 0, 0); err != nil {
			t.Fatal(err)
		}
		if err := change(); err != nil {
			t.Fatal(err)
		}
		if err := h.CheckDataDir("/etc/x", false); err == nil || !strings.Contains(err.Error(), "cannot be used: "+h.Path) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestNonRootRamdIsUnrestricted(t *testing.T) {
	h := hostfile.Host{Path: "/nowhere", Unrestricted: true}
	if err := h.CheckDataDir("/home/alice/pg", false); err != nil {
		t.Error(err)
	}
}

func TestOwnSecretsAreRejectedUnderAnyName(t *testing.T) {
	dir, otherRamd := t.TempDir(), t.TempDir()
	write(t, filepath.Join(otherRamd, "ramd.lock"), "")
	write(t, filepath.Join(dir, "ramd.lock"), "")
	h := hostfile.Host{
		StateDir: dir, Unrestricted: true,
		HasClusterSecret: func(text string) bool { return strings.Contains(text, "replication-password") },
	}
	hex := strings.Repeat("0a", 32)
	for _, c := range []struct {
		dir, content string
		isAllowed    bool
	}{
		{dir, hex, true},
		{dir, "*:*:*:replicator:replication-password", false},
		{dir, hex + "." + hex[:32] + "\n", false},
		{dir, "ram-cluster-key-1:" + hex, false},
		{dir, "AGE-SECRET-KEY-1ABC", false},
		{otherRamd, hex, false},
	} {
		name := filepath.Join(c.dir, "chat.token")
		if err := os.WriteFile(name, []byte(c.content), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := h.ReadToken(name); (err == nil) != c.isAllowed {
			t.Errorf("%q in %s: got the error %v", c.content, c.dir, err)
		}
	}
}
