package wal

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/ident"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// keyedOpener returns a function that opens a repository with a new key. It treats objects stored through
// openRepository as unauthenticated, like those of an earlier version of ram or of an attacker.
func keyedOpener(t *testing.T, repo string) func(context.Context) (*backup.Repository, error) {
	t.Helper()
	text, err := ident.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	key := filepath.Join(t.TempDir(), "backup.key")
	if err := os.WriteFile(key, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return func(ctx context.Context) (*backup.Repository, error) {
		return backup.Open(ctx, backup.Config{URL: "file://" + repo, KeyFile: key})
	}
}

func TestForgedWALIsNotFetched(t *testing.T) {
	repo := newRepository(t, systemID)
	storeFile(t, repo, segmentFile(0), segment(t, segmentFile(0), systemID, 1))
	f, err := NewFetcher(FetcherConfig{Open: keyedOpener(t, repo), CacheDir: filepath.Join(testenv.TempDir(t), "cache"), Logger: zerolog.Nop()})
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.Open(t.Context(), segmentFile(0))
	wantError(t, err, backup.ErrUnauthenticated, segmentFile(0))
}

func TestForgedWALDoesNotStopArchiving(t *testing.T) {
	repo := newRepository(t, systemID)
	open := keyedOpener(t, repo)
	b := &testArchiver{}
	b.open(t, Primary, repo, func(c *ArchiverConfig) { c.Open = open })
	for i, file := range []string{segmentFile(3), segmentFile(4) + ".partial"} {
		storeFile(t, repo, file, []byte("forged"))
		content := segment(t, segmentFile(3+i), systemID, 1)
		b.write(t, file, content)
		if err := b.Push(t.Context(), file); err != nil {
			t.Fatal(err)
		}
		f, err := NewFetcher(FetcherConfig{Open: open, CacheDir: filepath.Join(testenv.TempDir(t), "cache"), Logger: zerolog.Nop()})
		if err != nil {
			t.Fatal(err)
		}
		fetch(t, f, file, content)
	}
	if kept := names(t, repo, "refused/"); len(kept) != 2 {
		t.Errorf("copies of the forged files: %v", kept)
	}
	// An authenticated object is never replaced.
	b.put(t, segmentFile(3), 2)
	wantError(t, b.Push(t.Context(), segmentFile(3)), ErrContentMismatch)
}

func TestForgedWALAtTheEndIsNotInTheRecoveryWindow(t *testing.T) {
	repo := newRepository(t, systemID)
	r, err := keyedOpener(t, repo)(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	for _, file := range segments(t, "1:5-7") {
		storeIn(t, r, file, nil)
	}
	for _, file := range segments(t, "1:8-12") {
		storeFile(t, repo, file, []byte("forged"))
	}
	window, err := FindRecoveryWindow(t.Context(), r, entries(t, "1:5-6")[0])
	if err != nil || window.To != 8<<20 {
		t.Errorf("the window ends at %s, %v; want %s", window.To, err, pg.LSN(8<<20))
	}
}

// Otherwise, a host that lacks the newest key would recover only up to the key change, and report success.
func TestWALOfAnUnknownKeyIsInTheRecoveryWindow(t *testing.T) {
	repo := newRepository(t, systemID)
	var r *backup.Repository
	for _, file := range segments(t, "1:8 1:7") { // each with a different key
		var err error
		if r, err = keyedOpener(t, repo)(t.Context()); err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		storeIn(t, r, file, nil)
	}
	window, err := FindRecoveryWindow(t.Context(), r, entries(t, "1:5-7")[0])
	if err != nil || window.To != 9<<20 {
		t.Errorf("the window ends at %s, %v; want %s", window.To, err, pg.LSN(9<<20))
	}
}

func TestAuthenticateHistories(t *testing.T) {
	repo, dir := newRepository(t, systemID), t.TempDir()
	texts := historyTexts(t, "2<1:6 3<2:8<1:6")
	stored := map[pg.Timeline]string{2: texts[2], 3: texts[3], 4: "1\t0/100000\tforged\n"}
	for timeline, text := range stored {
		storeFile(t, repo, timeline.HistoryFileName(), []byte(text))
	}
	// A standby only has the file of the latest timeline.
	if err := os.WriteFile(filepath.Join(dir, pg.Timeline(3).HistoryFileName()), []byte(texts[3]), 0o600); err != nil {
		t.Fatal(err)
	}
	r, err := keyedOpener(t, repo)(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	_, err = ReadClusterHistory(t.Context(), r, 0)
	wantError(t, err, backup.ErrUnauthenticated, "ramctrl backup create")
	if err := AuthenticateHistories(t.Context(), r, sysuser.User{}, dir); err != nil {
		t.Fatal(err)
	}
	for timeline, text := range stored {
		in, err := r.Read(t.Context(), historyPrefix+timeline.HistoryFileName())
		if timeline == 4 {
			wantError(t, err, backup.ErrUnauthenticated)
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(in); err != nil || string(got) != text {
			t.Errorf("history of timeline %d: %q, %v", timeline, got, err)
		}
		in.Close()
	}
}
