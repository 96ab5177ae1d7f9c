package raftstore

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"golang.org/x/sys/unix"
)

// hashicorp/raft panics when it cannot write its term or its log.
func TestNodeStartsAndWritesOnAFullDisk(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can mount a small disk")
	}
	synctest.Test(t, func(t *testing.T) {
		_, n := closedNode(t)
		disk := t.TempDir()
		must(t, unix.Mount("raft", disk, "tmpfs", 0, "size=16m"))
		t.Cleanup(func() { _ = unix.Unmount(disk, unix.MNT_DETACH) })
		before := n.config.Dir
		n.config.Dir = filepath.Join(disk, "raft")
		must(t, os.CopyFS(n.config.Dir, os.DirFS(before)))
		must(t, n.open())
		must(t, n.Close())

		filler, err := os.Create(filepath.Join(disk, "filler"))
		must(t, err)
		for err == nil {
			_, err = filler.Write(make([]byte, 4096))
		}
		if !errors.Is(errors.Join(err, filler.Close()), unix.ENOSPC) {
			t.Fatal(err)
		}
		must(t, n.open())
		defer n.Close()
		for range 200 {
			for !n.IsLeader() {
				<-n.Changed()
			}
			if _, err := n.Propose(t.Context(), []byte(strings.Repeat("x", 2000))); err != nil {
				t.Fatal(err)
			}
		}
	})
}
