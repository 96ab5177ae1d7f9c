package archive

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/cmd/internal/node/nodetest"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/spec"
)

// The test archives only history files, which need no server to write them. Package wal finds the gaps among segments.
func TestStatusWarnsOfADestinationWhoseBackupsDoNotReachThePresent(t *testing.T) {
	const (
		second = "1\t0/3000000\tno recovery target specified\n"
		third  = second + "2\t0/5000000\tno recovery target specified\n"
		fourth = third + "3\t0/7000000\tno recovery target specified\n"
	)
	failovers := []archivedFile{{"00000002.history", second}, {"00000003.history", third}, {"00000004.history", fourth}}
	for _, rule := range []struct {
		name    string
		files   []archivedFile
		deleted string
		want    []string
	}{
		{"failovers", failovers, "", nil},
		{"a file of the backlog is deleted", failovers, "00000003.history", []string{
			"node a: WAL was missing from the archive, so a destination's earlier backups recover only up to it: " +
				"archive_command lacks 00000003.history, repository offsite lacks 00000003.history: take a new backup " +
				"for that destination, unless you have (this warning lasts a week)",
		}},
		{"a takeover skips timelines", []archivedFile{failovers[0], {"00000022.history", third}}, "", nil},
		{"the archive begins with a takeover", []archivedFile{{"00000022.history", third}}, "", []string{
			"node a: by default, earlier backups of archive_command's tool recover only to the end of an old timeline: " +
				"00000022.history follows a skipped timeline number: take a new backup with that tool, and restore " +
				"earlier ones with the current timeline as recovery_target_timeline, or pgBackRest's --target-timeline " +
				"(this warning lasts a week)",
		}},
	} {
		t.Run(rule.name, func(t *testing.T) {
			s := forwardFiles(t, rule.files, rule.deleted)
			w := reconciletest.ConvergedWorld(t, "a b")
			obs := reconciletest.Observe(t, w, "")
			statusNow := func() status.Status {
				return status.Of(w.Record, obs, planner.Plan{}, status.RaftStatus{HasQuorum: true})
			}
			before, primary := statusNow(), obs.Nodes["a"]
			synctest.Test(t, func(*testing.T) {
				s.warnOfDestinations()
				time.Sleep(time.Minute)
				primary.Report.Conditions = s.archive.env.Warnings.Lasting()
			})
			obs.Nodes["a"] = primary
			after := statusNow()
			if diff := cmp.Diff(slices.Concat(before.Warnings, rule.want), slices.Concat(after.Warnings)); diff != "" {
				t.Errorf("the warnings (-want +got):\n%s", diff)
			}
			// An operator cannot end the warning, so it must not fail ramctrl health.
			if problems := after.Problems(); len(problems) > 0 {
				t.Errorf("the cluster is unhealthy: %q", problems)
			}
		})
	}
}

type archivedFile struct{ name, content string }

// forwardFiles archives files, and returns a service that has sent them to a command and to the repository offsite. If
// deleted is not empty, that file disappears from the archive while both destinations wait to receive the first one.
func forwardFiles(t *testing.T, files []archivedFile, deleted string) *walService {
	t.Helper()
	env, _ := nodetest.EmptyRepository(t)
	env.Warnings = &logs.Warnings{}
	c, offsite := env.Record().Spec, spec.NewRepository("offsite")
	offsite.URL = "file://" + t.TempDir()
	c.Repositories, c.Nodes = append(c.Repositories, offsite), specWithCommand("true").Nodes
	c.Archive = &spec.Archive{Repository: "main", CopyTo: []string{"offsite"}}

	s := &walService{archive: &Archive{env: env}, repositories: env.Repositories, spec: c}
	dataDir, walDir, connected := newDataDir(t, 7), t.TempDir(), make(chan struct{})
	isPrimary := func() wal.Role { return wal.Primary }
	awaitConnection := func(ctx context.Context) error {
		select {
		case <-connected:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	s.forwarder = wal.NewForwarder(wal.ForwarderConfig{
		Destinations: repositories.Destinations(c), Open: s.openForWriting,
		OpenDestination: func(ctx context.Context, name string, used bool) (*backup.Repository, error) {
			if err := awaitConnection(ctx); err != nil {
				return nil, err
			}
			return s.openDestination(ctx, name, used)
		},
		RunCommand: func(ctx context.Context, _ string) error { return awaitConnection(ctx) },
		Role:       isPrimary, Term: func() uint64 { return 1 }, DataDir: func() string { return dataDir }, ListInterval: time.Hour,
	})
	archiver, err := wal.NewArchiver(wal.ArchiverConfig{
		Open: s.openForWriting, Forwarder: s.forwarder, Dir: func() string { return walDir }, Role: isPrimary,
	})
	if err := errors.Join(err, os.Mkdir(filepath.Join(walDir, "archive_status"), 0o700)); err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { _ = archiver.Run(ctx) })
	for _, f := range files {
		if err := errors.Join(os.WriteFile(filepath.Join(walDir, f.name), []byte(f.content), 0o600), archiver.Push(ctx, f.name)); err != nil {
			t.Fatal(err)
		}
	}

	running.Go(func() { _ = s.forwarder.Run(ctx) })
	awaitBacklog := func(want int) {
		differs := func(d wal.DestinationState) bool { return d.Backlog != want }
		for deadline := time.Now().Add(2 * time.Minute); slices.ContainsFunc(s.forwarder.State(), differs); {
			if time.Sleep(5 * time.Millisecond); time.Now().After(deadline) {
				t.Fatalf("timed out waiting for a backlog of %d: %+v", want, s.forwarder.State())
			}
		}
	}
	awaitBacklog(len(files))
	if deleted != "" {
		archive := strings.TrimPrefix(c.Repositories[0].URL, "file://")
		if err := os.Remove(filepath.Join(archive, "wal/history", deleted+".zst")); err != nil {
			t.Fatal(err)
		}
	}
	close(connected)
	awaitBacklog(0)
	return s
}
