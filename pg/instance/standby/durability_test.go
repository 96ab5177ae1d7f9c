package standby_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/pgtest"
)

// disk is an ext4 file system on a loop device.
type disk struct{ image, dir string }

// mountDisk mounts a new disk on an existing directory, and copies the files of that directory to it.
func mountDisk(t *testing.T, dir string) disk {
	d := disk{filepath.Join(t.TempDir(), "image"), dir}
	if out, err := exec.Command("mkfs.ext4", "-q", "-d", dir, d.image, "64M").CombinedOutput(); err != nil {
		t.Skipf("mkfs.ext4: %v: %s", err, out)
	}
	owner, err := os.Stat(dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := d.mount(); err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	id := owner.Sys().(*syscall.Stat_t)
	err = errors.Join(os.Chown(dir, int(id.Uid), int(id.Gid)), os.Chmod(dir, 0o700), os.Remove(dir+"/lost+found"))
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func (d disk) mount() error {
	if out, err := exec.Command("mount", "-o", "loop,commit=600", d.image, d.dir).CombinedOutput(); err != nil {
		return fmt.Errorf("mount a loop device: %w: %s", err, out)
	}
	return nil
}

// checkSurvivesPowerFailure discards everything that is not durable, and requires that no file changes.
func (d disk) checkSurvivesPowerFailure(t *testing.T) {
	t.Helper()
	const shutdown, withoutLogFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN and EXT4_GOING_FLAGS_NOLOGFLUSH
	before := d.checksums(t)
	f, err := os.Open(d.dir)
	if err == nil {
		err = errors.Join(unix.IoctlSetPointerInt(int(f.Fd()), shutdown, withoutLogFlush), f.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	// A process that another test is starting may still have the directory open.
	pgtest.WaitFor(t, "the disk to be unmounted", func() bool { return unix.Unmount(d.dir, 0) == nil })
	if err := d.mount(); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(before, d.checksums(t)); diff != "" || len(before) == 0 {
		t.Errorf("of %d files, these were not durable (-written +found):\n%s", len(before), diff)
	}
}

func (d disk) checksums(t *testing.T) map[string]string {
	sums := map[string]string{}
	err := filepath.WalkDir(d.dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(path)
		sums[path] = fmt.Sprintf("%x", sha256.Sum256(content))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return sums
}

// The servers run with fsync = off, so only the flushes of Clone and Rewind make the tablespace durable.
func TestCloneAndRewindSurviveAPowerFailure(t *testing.T) {
	if testing.Short() || os.Geteuid() != 0 {
		t.Skip("integration test") // it mounts a file system
	}
	a := pgtest.NewArchivedPrimary(t)
	location := a.WithTablespace(t, "first")
	a.SQL(t, "CREATE TABLE public.t TABLESPACE first AS SELECT 1 AS n")
	if err := a.Slots.CreateSlot(t.Context(), "ram_b"); err != nil {
		t.Fatal(err)
	}
	b, o := pgtest.New(t, "b"), pgtest.CloneOptions(t, a.Node)
	if err := b.SystemUser().MakeDir(location + ".ram-b-2"); err != nil {
		t.Fatal(err)
	}
	cloned := mountDisk(t, location+".ram-b-2")
	if err := b.Clone(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	cloned.checkSurvivesPowerFailure(t)

	b.SetUpstream(t, a.Node)
	b.MustStart(t)
	a.AwaitSenders(t, 1)
	failOver(t, a.Node, b, func() {
		a.SQL(t, "INSERT INTO public.t VALUES (66)")
		a.MustStop(t)
	})
	b.SQL(t, "CHECKPOINT")
	rewound := mountDisk(t, location)
	// Without the setting, the method would depend on the host.
	a.Write(t, pgtest.Files(datadir.SyncMethodSetting+" = syncfs"))
	rewind(t, a.Node, b)
	rewound.checkSurvivesPowerFailure(t)
	wantFollows(t, a.Node, b, pgtest.Inspect(t, a.Node).Generation)
}
