package wal

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

var toCommand = Destination{Name: "archive_command"}

// testCommand is a destination that records the files that it receives.
type testCommand struct {
	mu       sync.Mutex
	cutOff   bool
	received []string
}

func (c *testCommand) run(path string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cutOff {
		return errors.New("no route to host")
	}
	if _, err := os.Stat(filepath.Join(statusDir(filepath.Dir(path)), filepath.Base(path)+readySuffix)); err != nil {
		return err
	}
	c.received = append(c.received, filepath.Base(path))
	return nil
}

func (c *testCommand) cut(off bool) { c.mu.Lock(); defer c.mu.Unlock(); c.cutOff = off }

func (c *testCommand) check(t *testing.T, want ...string) {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if diff := cmp.Diff(want, c.received); diff != "" {
		t.Errorf("the command has received (-want +got):\n%s", diff)
	}
}

// testPrimary is a primary that forwards to a command and, if offsite is not empty, to the repository in that directory.
type testPrimary struct {
	testArchiver
	forwarder *Forwarder
	// stop stops the Forwarder.
	stop func()
}

func newTestPrimary(t *testing.T, repo string, command *testCommand, offsite string) *testPrimary {
	t.Helper()
	p, destinations := &testPrimary{}, []Destination{toCommand}
	if offsite != "" {
		destinations = append(destinations, Destination{"offsite", "file://" + offsite})
	}
	dataDir := testenv.TempDir(t)
	if err := os.Mkdir(filepath.Join(dataDir, "base"), 0o700); err != nil {
		t.Fatal(err)
	}
	p.forwarder = NewForwarder(ForwarderConfig{
		Destinations: destinations, Open: opener(repo), Role: p.role.get, Term: func() uint64 { return 1 },
		RunCommand:      func(_ context.Context, path string) error { return command.run(filepath.Join(dataDir, path)) },
		OpenDestination: func(ctx context.Context, _ string, _ bool) (*backup.Repository, error) { return opener(offsite)(ctx) },
		DataDir:         func() string { return dataDir }, ListInterval: time.Hour, Logger: zerolog.Nop(),
	})
	p.open(t, Primary, repo, func(c *ArchiverConfig) { c.Forwarder = p.forwarder })
	p.stop = run(t, func(ctx context.Context) error {
		var senders sync.WaitGroup // unlike Run, it waits however slow the machine is
		for _, s := range p.forwarder.senders {
			senders.Go(func() { s.run(ctx) })
		}
		senders.Wait()
		return nil
	})
	return p
}

// archive archives files as PostgreSQL would. It creates the segments that do not exist yet.
func (p *testPrimary) archive(t *testing.T, files ...string) {
	t.Helper()
	for _, file := range files {
		if _, err := os.Stat(filepath.Join(p.dir, file)); err != nil {
			p.put(t, file, 1)
		}
		if err := p.Push(t.Context(), file); err != nil {
			t.Fatal(err)
		}
	}
}

// awaitLast waits until the destination with an index has received a file, and has no backlog.
func (p *testPrimary) awaitLast(t *testing.T, destination int, file string) {
	t.Helper()
	waitFor(t, file+" to be sent", func() bool {
		s := p.forwarder.State()[destination]
		return s.Last == file && s.Backlog == 0 && s.Error == ""
	})
}

func TestADestinationCatchesUpAfterAFailover(t *testing.T) {
	t.Parallel()
	repo, offsite, command := newRepository(t, systemID), newRepository(t, systemID), &testCommand{}
	const history = "00000002.history"
	first, second := segments(t, "1:1-4"), segments(t, "2:5-6")

	old := newTestPrimary(t, repo, command, offsite)
	old.archive(t, first[0])
	old.awaitLast(t, 0, first[0])
	command.cut(true)
	old.archive(t, first[1], first[3]) // the destination delays neither the archive nor the other destination
	old.awaitLast(t, 1, first[3])
	waitFor(t, "the backlog and the failure to be reported", func() bool {
		s := old.forwarder.State()[0]
		return s.Last == first[0] && s.Backlog == 2 && strings.Contains(s.Error, "no route to host")
	})
	old.stop()

	next := newTestPrimary(t, repo, command, offsite)
	began := time.Date(2026, 3, 4, 5, 6, 7, 0, time.UTC)
	next.write(t, history, []byte(historyTexts(t, "2<1:5")[2]))
	if err := os.Chtimes(filepath.Join(next.dir, history), began, began); err != nil {
		t.Fatal(err)
	}
	next.archive(t, history, first[2], first[3]+".partial", second[0], second[1])
	waitFor(t, "the whole backlog to be known", func() bool { return next.forwarder.State()[0].Backlog == 6 })
	command.cut(false)
	next.awaitLast(t, 0, second[1])
	next.awaitLast(t, 1, second[1])
	command.check(t, slices.Concat(first, []string{history}, second)...)

	if diff := cmp.Diff(slices.Concat(first, second, []string{"00000002.began", history}), names(t, offsite, "wal/")); diff != "" {
		t.Errorf("the second repository has (-want +got):\n%s", diff)
	}
	copied := openRepository(t, offsite)
	if got, err := readBegan(t.Context(), copied, 2); err != nil || !got.Equal(began) {
		t.Errorf("in the second repository, timeline 2 began at %s (%v), want %s", got, err, began)
	}
	object, _ := backup.WALName(first[2])
	if content, err := readHistory(t.Context(), copied, object); err != nil || !bytes.Equal([]byte(content), segment(t, first[2], systemID, 1)) {
		t.Errorf("the copy of %s differs: %v", first[2], err)
	}
}

func TestANewDestinationBeginsWhereTheArchiverOfPostgreSQLIs(t *testing.T) {
	t.Parallel()
	repo, offsite, command := newRepository(t, systemID), newRepository(t, systemID), &testCommand{}
	const history = "00000002.history"
	files := segments(t, "2:5-7")
	storeFile(t, repo, history, []byte(historyTexts(t, "2<1:5")[2]))
	p := newTestPrimary(t, repo, command, offsite)
	p.put(t, files[1], 1)
	p.ready(t, files[1])
	p.archive(t, files[2], files[1], files[0]) // PostgreSQL has passed the last of these to the command itself
	for _, destination := range []int{0, 1} {
		waitFor(t, "both segments to be sent", func() bool {
			s := p.forwarder.senders[destination]
			s.mu.Lock()
			defer s.mu.Unlock()
			return s.position != nil && !s.position.lacks(s.destination, files[1]) && !s.position.lacks(s.destination, files[2]) &&
				!s.position.lacks(s.destination, history) && len(s.backlog) == 0
		})
	}
	p.stop()
	slices.Sort(command.received) // they were archived out of order
	command.check(t, files[1:]...)
	if diff := cmp.Diff([]string{files[1], files[2], "00000002.began", history}, names(t, offsite, "wal/")); diff != "" {
		t.Errorf("the second repository has (-want +got):\n%s", diff)
	}
}

// newSteppedSender returns a sender to a command, which only the test advances.
func newSteppedSender(t *testing.T, repo string, command *testCommand) *sender {
	t.Helper()
	dataDir := testenv.TempDir(t)
	if err := os.Mkdir(filepath.Join(dataDir, "base"), 0o700); err != nil {
		t.Fatal(err)
	}
	s := newSender(ForwarderConfig{
		Open: opener(repo), Role: func() Role { return Primary }, DataDir: func() string { return dataDir },
		RunCommand: func(_ context.Context, path string) error { return command.run(filepath.Join(dataDir, path)) },
		Term:       func() uint64 { return 0 }, ListInterval: time.Hour, Logger: zerolog.Nop(),
	}, toCommand)
	t.Cleanup(s.source.close)
	if err := s.refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	return s
}

func sendBacklog(t *testing.T, s *sender) {
	t.Helper()
	for sent := true; sent; {
		var err error
		if sent, err = s.step(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

// newRepositoryWithBacklog returns a repository with segments, none of which toCommand has received.
func newRepositoryWithBacklog(t *testing.T, files []string) string {
	t.Helper()
	repo := newRepository(t, systemID)
	for _, file := range files {
		storeFile(t, repo, file, segment(t, file, systemID, 1))
	}
	err := writePosition(t.Context(), openRepository(t, repo), toCommand, position{From: files[0]}, backup.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return repo
}

// A command such as "test ! -f /wal/%f && cp %p /wal/%f" fails forever for a file that it gets again.
func TestAReturningPrimaryRepeatsNoFileOfItsSuccessor(t *testing.T) {
	files := segments(t, "1:1-3")
	for rule, result := range map[string]error{"its command fails": errors.New("timed out"), "its command succeeds": nil} {
		t.Run(rule, func(t *testing.T) {
			repo, command, term := newRepositoryWithBacklog(t, files), &testCommand{}, uint64(0)
			s := newSteppedSender(t, repo, command)
			working := s.cfg.RunCommand
			s.cfg.Term = func() uint64 { return term }
			s.cfg.RunCommand = func(context.Context, string) error { // it hangs during two failovers
				sendBacklog(t, newSteppedSender(t, repo, command))
				term += 2
				return result
			}
			if _, err := s.step(t.Context()); !errors.Is(err, result) {
				t.Fatal(err)
			}
			s.cfg.RunCommand = working
			sendBacklog(t, s)
			command.check(t, files...)
			if got := s.state(); got.Last != files[2] {
				t.Errorf("the state is %+v, want %s as the last file", got, files[2])
			}
		})
	}
}

func TestAFileThatIsSentDuringASwitchoverIsNotRepeated(t *testing.T) {
	files, command, role := segments(t, "1:1-2"), &testCommand{}, Primary
	repo := newRepositoryWithBacklog(t, files)
	s := newSteppedSender(t, repo, command)
	working := s.cfg.RunCommand
	s.cfg.Role = func() Role { return role }
	s.cfg.RunCommand = func(ctx context.Context, path string) error {
		role = Stopping
		return working(ctx, path)
	}
	sendBacklog(t, s)
	command.check(t, files[0])
	sendBacklog(t, newSteppedSender(t, repo, command))
	command.check(t, files...)
}

// A command has outlived the previous ramd, and has left only its mark. Some commands reject a file that they already have.
func TestAFileThatIsSentDuringARestartIsNotRepeated(t *testing.T) {
	files := segments(t, "1:1-3")
	for _, rule := range []struct {
		name   string
		marked string
		// cutOff and unreadable make the first step fail, in the command or in reading the archive.
		cutOff, unreadable bool
		want               []string
	}{
		{name: "it is the first of the backlog", marked: files[0], want: files[1:]},
		{name: "an earlier file was archived after it", marked: files[1], want: []string{files[0], files[2]}},
		{name: "the command fails for an earlier file", marked: files[2], cutOff: true, want: files[:2]},
		{name: "the archive cannot be read at first", marked: files[0], unreadable: true, want: files[1:]},
	} {
		t.Run(rule.name, func(t *testing.T) {
			repo, command := newRepositoryWithBacklog(t, files), &testCommand{}
			s := newSteppedSender(t, repo, command)
			if err := os.MkdirAll(s.dir(), 0o700); err != nil {
				t.Fatal(err)
			}
			for _, name := range []string{rule.marked, rule.marked + SentSuffix} {
				if err := os.WriteFile(filepath.Join(s.dir(), name), nil, 0o600); err != nil {
					t.Fatal(err)
				}
			}
			working := s.source
			if rule.unreadable {
				s.source = newRepositoryCache(func(context.Context) (*backup.Repository, error) {
					return nil, errors.New("no route to host")
				})
			}
			command.cut(rule.cutOff)
			if _, err := s.step(t.Context()); (err != nil) != (rule.cutOff || rule.unreadable) {
				t.Fatalf("the first step has returned %v", err)
			}
			s.source = working
			command.cut(false)

			sendBacklog(t, s)
			command.check(t, rule.want...)
			if _, err := os.Stat(s.dir()); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("the sender's directory remains: %v", err)
			}
		})
	}
}

func TestADamagedFileBlocksADestinationUntilItIsDeleted(t *testing.T) {
	files, command := segments(t, "1:1-2"), &testCommand{}
	repo := newRepositoryWithBacklog(t, files)
	objects, _ := filepath.Glob(filepath.Join(repo, "wal/*/*", files[0]+"*"))
	if len(objects) != 1 || os.Truncate(objects[0], 1000) != nil {
		t.Fatalf("cannot truncate %q", objects)
	}
	s := newSteppedSender(t, repo, command)
	_, err := s.step(t.Context())
	wantError(t, err, backup.ErrDamaged, files[0], "or delete it and take new backups")
	if err := os.Remove(objects[0]); err != nil {
		t.Fatal(err)
	}
	sendBacklog(t, s)
	if command.check(t, files[1]); s.state().Gap != files[0] {
		t.Errorf("the state is %+v, want the gap %s", s.state(), files[0])
	}
}

func TestAGapInADestinationIsReportedByLaterPrimaries(t *testing.T) {
	files := segments(t, "1:1-3")
	for _, rule := range []struct {
		name   string
		listed bool // the missing file was in the backlog
		age    time.Duration
		want   string
	}{
		{"a file of the backlog was deleted", true, 0, files[1]},
		{"a file was deleted before the listing", false, 2 * maxDisorder, files[1]},
		{"a file may still be uploading", false, 0, ""},
	} {
		t.Run(rule.name, func(t *testing.T) {
			repo, command := newRepository(t, systemID), &testCommand{}
			err := writePosition(t.Context(), openRepository(t, repo), toCommand, position{From: files[0]}, backup.CreateOptions{})
			if err != nil {
				t.Fatal(err)
			}
			s := newSteppedSender(t, repo, command)
			for _, file := range []string{files[0], files[2]} {
				storeFile(t, repo, file, segment(t, file, systemID, 1))
				s.enqueue(file, time.Now().Add(-rule.age))
			}
			if rule.listed {
				s.enqueue(files[1], time.Now())
			}
			sendBacklog(t, s)
			command.check(t, files[0], files[2])
			if got := newSteppedSender(t, repo, command).state().Gap; got != rule.want {
				t.Errorf("the gap is %q, want %q", got, rule.want)
			}
		})
	}
	if got := (incident{files[1], time.Now().Add(-incidentPeriod - time.Hour)}).recent(); got != "" {
		t.Errorf("an old gap is still reported: %s", got)
	}
}

func TestACommandGetsAHistoryFileForEveryTimelineNumber(t *testing.T) {
	for _, rule := range []struct {
		name, histories string
		want            []pg.Timeline
	}{
		{"a failover", "2<1:5 3<2:7", []pg.Timeline{2, 3}},
		{"a restore", "2<1:5 3<1:3", []pg.Timeline{2, 3}},
		{"skipped numbers", "2<1:5 5<2:7", []pg.Timeline{2, 5, 4, 3}},
		{"a takeover after a failover of the old site", "2<1:5 3<2:9 6<2:7", []pg.Timeline{2, 3, 6, 5, 4}},
	} {
		t.Run(rule.name, func(t *testing.T) {
			repo := newRepositoryWithBacklog(t, []string{segmentFile(1)})
			for timeline, text := range historyTexts(t, rule.histories) {
				storeFile(t, repo, timeline.HistoryFileName(), []byte(text))
			}
			want := []string{segmentFile(1)}
			for _, timeline := range rule.want {
				want = append(want, timeline.HistoryFileName())
			}
			command := &testCommand{}
			for range want { // another primary sends each file
				if _, err := newSteppedSender(t, repo, command).step(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			command.check(t, want...)
			if got := newSteppedSender(t, repo, command).state(); got.Jump != "" || got.Backlog > 0 {
				t.Errorf("the state is %+v, want no backlog and no jump", got)
			}
		})
	}
}

func TestAPositionMergesConsecutiveSegments(t *testing.T) {
	p := position{From: segmentFile(4094)}
	for _, n := range []int{4097, 4094, 4099, 4096, 4095} { // 4096 begins another directory
		if !p.lacks(toCommand, segmentFile(n)) {
			t.Fatalf("%+v does not lack segment %d", p, n)
		}
		p = p.with(segmentFile(n), 1<<20)
	}
	want := []fileRange{{segmentFile(4094), segmentFile(4097)}, {segmentFile(4099), segmentFile(4099)}}
	if diff := cmp.Diff(want, p.Received); diff != "" {
		t.Error(diff)
	}
	for n, want := range map[int]bool{4093: false, 4095: false, 4098: true, 4099: false, 4100: true} {
		if got := p.lacks(toCommand, segmentFile(n)); got != want {
			t.Errorf("lacks segment %d: %t", n, got)
		}
	}
}

func TestExpireKeepsTheWALThatADestinationLacks(t *testing.T) {
	repo := newRepository(t, systemID)
	for _, name := range segments(t, "1:1-14") {
		storeFile(t, repo, name, []byte("WAL"))
	}
	r, kept, all := openRepository(t, repo), entries(t, "1:12-13"), segments(t, "1:1-14")
	p := position{From: all[2], Received: []fileRange{{all[2], all[4]}, {all[6], all[8]}}}
	if err := writePosition(t.Context(), r, toCommand, p, backup.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	expired, err := Expire(t.Context(), r, kept, toCommand, Destination{"new", "file:///new"})
	if diff := cmp.Diff(segments(t, "1:6-6 1:10-14"), names(t, repo, "wal/")); diff != "" || err != nil || expired.Awaited != 3 {
		t.Errorf("%+v, %v: %s", expired, err, diff)
	}
	if _, err := readPosition(t.Context(), r, toCommand); err != nil {
		t.Errorf("the position of a remaining destination: %v", err)
	}

	if _, err := r.Write(t.Context(), toCommand.positionName(), []byte(`{"later": 1}`), backup.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	expired, err = Expire(t.Context(), r, kept, toCommand)
	if wantError(t, err, nil, "position of archive_command cannot be read"); expired.Objects > 0 {
		t.Errorf("%d files were deleted although the position is unknown", expired.Objects)
	}

	if expired, err := Expire(t.Context(), r, kept); err != nil || expired.Objects != 3 {
		t.Errorf("after the removal of the destination: %+v, %v", expired, err)
	}
	if left := names(t, repo, positionPrefix); len(left) > 0 {
		t.Errorf("a destination that is added again would continue across the deleted WAL: %q", left)
	}
}
