package blocks

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// mutate changes, zeroes, truncates, extends, creates and deletes files.
func mutate(random *rand.Rand, files tree) {
	for range 6 {
		paths := slices.Sorted(maps.Keys(files))
		path := paths[random.IntN(len(paths))]
		content := files[path]
		switch blocks := len(content) / Size; random.IntN(8) {
		case 0:
			files[path] = content[:random.IntN(blocks+1)*Size]
		case 1:
			files[path] = append(content, pages(random, random.IntN(60))...)
		case 2:
			files[fmt.Sprint("base/5/", random.IntN(1000))] = pages(random, random.IntN(100))
		case 3:
			if len(files) > 5 {
				delete(files, path)
			}
		case 4:
			clear(content[:random.IntN(blocks/4+1)*Size])
		default:
			for range blocks / 5 {
				changePage(random, content[random.IntN(blocks)*Size:])
			}
		}
	}
}

// TestEveryBackupSurvivesEveryDeletion randomly interleaves backups (both methods, any parent), interruptions and
// deletions, including that of a running backup's parent.
func TestEveryBackupSurvivesEveryDeletion(t *testing.T) {
	for seed, compression := range []string{"zstd", "lz4", "none", "none"} {
		encrypted := seed%2 == 0
		t.Run(fmt.Sprintf("%s, encrypted %v", compression, encrypted), func(t *testing.T) {
			random := newRandom(uint64(seed))
			r, files := newRepository(t, compression, encrypted), sample(random)
			entries, contents := []backup.Entry{r.backUp(nil, files)}, []tree{files.clone()}
			deleteOne := func(i int) {
				r.wantFiles(entries[i], contents[i])
				must(t, r.DeleteBackup(t.Context(), entries[i].ID))
				entries, contents = slices.Delete(entries, i, i+1), slices.Delete(contents, i, i+1)
			}
			for range 20 - 4*seed {
				mutate(random, files)
				i := max(len(entries)-1-random.IntN(5)/3, 0)
				old, w := contents[i], r.begin(new(entries[i]))
				if len(entries) > 1 && random.IntN(3) == 0 {
					deleteOne(i)
				}
				if random.IntN(2) == 0 {
					r.addChanges(w, old, files)
				} else {
					r.addAll(w, files)
				}
				if len(entries) > 1 && random.IntN(3) == 0 {
					deleteOne(random.IntN(len(entries)))
				}
				if random.IntN(5) == 0 {
					must(t, w.packs.wait())
					w.Close()
					continue
				}
				entries, contents = append(entries, r.publish(w)), append(contents, files.clone())
				_, err := r.DeleteIncomplete(t.Context())
				must(t, err)
			}
			_, err := r.DeleteIncomplete(t.Context())
			must(t, err)
			for len(entries) > 0 {
				deleteOne(random.IntN(len(entries)))
				r.wantOnly(entries...)
			}
		})
	}
}

func TestOnlyChangedBlocksAreStored(t *testing.T) {
	random := newRandom(1)
	r, files := newRepository(t, "zstd", false), sample(random)
	full := r.backUp(nil, files)
	changePage(random, files["base/5/100"][7*Size:])
	w := r.begin(&full)
	for path, content := range files {
		must(t, w.AddFile(path, int64(len(content)), bytes.NewReader(content)))
	}
	e := r.publish(w)
	if n := r.newBlocks(e); n != 1 || e.Method != backup.MethodPages || e.Parent != full.ID || e.Size != full.Size ||
		e.Stored != full.Stored-full.Map.Size+e.Added {
		t.Errorf("stored %d blocks: %+v", n, e)
	}
	r.wantFiles(e, files)
}

func TestAnUnchangedBlockIsReadOnlyIfTheParentLacksIt(t *testing.T) {
	random := newRandom(1)
	r, old, current := newRepository(t, "zstd", false), pages(random, 4), pages(random, 6)
	w := r.begin(new(r.backUp(nil, tree{"f": old, "partial": old[:Size+10]})))
	for _, path := range []string{"f", "partial", "new"} {
		r.addBlocks(w, path, current, []bool{1: true, 5: false})
	}
	r.wantFiles(r.publish(w), tree{
		"f": slices.Concat(old[:Size], current[Size:2*Size], old[2*Size:], current[4*Size:]), "partial": current, "new": current,
	})
}

func TestPartsAreStoredConcurrently(t *testing.T) {
	random := newRandom(1)
	r, content := newRepository(t, "lz4", false), append(pages(random, 2*partBlocks+3), "tail"...)
	var parent *backup.Entry
	for _, wantStored := range []int{2*partBlocks + 4, 3} {
		w, parts := r.begin(parent), make([]Part, Parts(int64(len(content))))
		var group errgroup.Group
		for n := range parts {
			group.Go(func() (err error) {
				parts[n], err = w.Store(Source{Path: "f", Size: int64(len(content)), Content: bytes.NewReader(content)}, n)
				return err
			})
		}
		must(t, group.Wait())
		must(t, w.AddParts("f", parts))
		parent = new(r.publish(w))
		r.wantFiles(*parent, tree{"f": content})
		if n := r.newBlocks(*parent); int(n) != wantStored {
			t.Errorf("stored %d blocks, want %d", n, wantStored)
		}
		for _, block := range []int{partBlocks - 1, partBlocks, 2*partBlocks + 2} {
			changePage(random, content[block*Size:])
		}
	}
}

func TestTrustPageLSNs(t *testing.T) {
	page := func(lsn pg.LSN, flags, hint byte) []byte {
		b := make([]byte, Size)
		binary.LittleEndian.PutUint32(b[4:], uint32(lsn))
		b[pageFlagsOffset], b[100] = flags, hint
		return b
	}
	const before = testStart - 8
	for _, c := range []struct {
		rule, path      string
		old, current    []byte
		trusted, reused bool
	}{
		{"only hint bits differ", "base/5/100.1", page(before, 0, 1), page(before, 1, 2), true, true},
		{"in a tablespace", "pg_tblspc/9/PG_18_1/5/100", page(before, 0, 1), page(before, 0, 2), true, true},
		{"the history is unknown", "base/5/100", page(before, 0, 1), page(before, 0, 2), false, false},
		{"another LSN", "base/5/100", page(before-8, 0, 1), page(before, 0, 1), true, false},
		{"the parent's copy may be torn", "base/5/100", page(testStart+8, 0, 1), page(testStart+8, 0, 2), true, false},
		{"the parent has half of the page", "base/5/100", page(before, 0, 1)[:Size/2], page(before, 0, 2), true, false},
		{"not logged", "base/5/100", page(1, 0, 1), page(1, 0, 2), true, false},
		{"all visible", "base/5/100", page(before, 0, 1), page(before, pageAllVisible, 1), true, false},
		{"the visibility map", "base/5/100_vm", page(before, 0, 1), page(before, 0, 2), true, false},
		{"not a relation", "pg_xact/0000", page(before, 0, 1), page(before, 0, 2), true, false},
	} {
		t.Run(c.rule, func(t *testing.T) {
			r := newRepository(t, "zstd", false)
			w := r.begin(new(r.backUp(nil, tree{c.path: c.old})))
			if c.trusted {
				w.TrustPageLSNs()
			}
			r.addAll(w, tree{c.path: c.current})
			want := c.current
			if c.reused {
				want = c.old
			}
			r.wantFiles(r.publish(w), tree{c.path: want})
		})
	}
}

func TestInterruptedBackupIsResumed(t *testing.T) {
	random := newRandom(1)
	r, files := newRepository(t, "zstd", true), tree{"a": pages(random, 300), "b": pages(random, 300), "c": pages(random, 50)}
	for _, path := range []string{"a", "b"} {
		w := r.begin(nil)
		r.addAll(w, tree{path: files[path]})
		must(t, w.packs.wait())
		w.Close()
	}
	changePage(random, files["a"][5*Size:])
	e := r.backUp(nil, files)
	if n := r.newBlocks(e); n != 51 || e.Added != e.Stored {
		t.Errorf("stored %d blocks, want 51; the entry is %+v", n, e)
	}
	deleted, err := r.DeleteIncomplete(t.Context())
	if err != nil || len(deleted) != 2 {
		t.Errorf("DeleteIncomplete() = %v, %v; want two IDs", deleted, err)
	}
	r.wantFiles(e, files)
	r.wantOnly(e)
}

func TestBackupThatWasDeletedAsIncompleteIsNotPublished(t *testing.T) {
	r, files := newRepository(t, "zstd", false), sample(newRandom(1))
	parent := r.backUp(nil, files)
	w := r.begin(&parent)
	r.addAll(w, files)
	_, err := r.DeleteIncomplete(t.Context())
	must(t, err)
	must(t, w.Finish())
	_, err = w.Publish(backup.Entry{})
	if entries, _ := r.Backups(t.Context()); !errors.Is(err, backup.ErrNotFound) || len(entries) != 1 {
		t.Errorf("Publish: %v; the catalog has %d backups", err, len(entries))
	}
}

func TestUnusableParentYieldsAFullBackup(t *testing.T) {
	for rule, change := range map[string]func(r *testRepository, parent *backup.Entry){
		"deleted":             func(r *testRepository, e *backup.Entry) { must(r.t, r.DeleteBackup(r.t.Context(), e.ID)) },
		"another format":      func(_ *testRepository, e *backup.Entry) { e.UnsupportedFormat = true },
		"a damaged map":       func(r *testRepository, e *backup.Entry) { r.edit(e.Map.Object, flipMiddle) },
		"a new key":           func(r *testRepository, _ *backup.Entry) { r.addKey() },
		"another compression": func(r *testRepository, _ *backup.Entry) { r.config.Compression = "lz4" },
		"a map without an HMAC, even with AllowUnauthenticated": func(r *testRepository, e *backup.Entry) {
			forger, err := backup.Open(r.t.Context(), backup.Config{URL: r.config.URL})
			must(r.t, err)
			defer forger.Close()
			w, err := forger.Create(r.t.Context(), backup.MapName(e.ID), backup.CreateOptions{})
			must(r.t, err)
			_, err = w.Commit()
			must(r.t, err)
			r.config.AllowUnauthenticated = true
		},
	} {
		t.Run(rule, func(t *testing.T) {
			r, files := newRepository(t, "zstd", true), tree{"f": pages(newRandom(1), 10)}
			parent := r.backUp(nil, files)
			change(r, &parent)
			r.reopen()
			e := r.backUp(&parent, files)
			if e.Method != backup.MethodFull || e.Parent != "" || r.newBlocks(e) != 10 {
				t.Errorf("got %+v, want a full backup of 10 new blocks without a parent", e)
			}
			r.wantFiles(e, files)
		})
	}
}

func TestNextBackupDoesNotDependOnALostPack(t *testing.T) {
	for rule, damage := range map[string]func(r *testRepository, p backup.Pack){
		"missing":         func(r *testRepository, p backup.Pack) { must(r.t, os.Remove(filepath.Join(r.dir, p.Data.Object))) },
		"truncated":       func(r *testRepository, p backup.Pack) { r.edit(p.Data.Object, func(b []byte) []byte { return b[:99] }) },
		"a damaged index": func(r *testRepository, p backup.Pack) { r.edit(p.Index.Object, flipMiddle) },
		"marked": func(r *testRepository, p backup.Pack) {
			r.edit(p.Data.Object, flipMiddle)
			must(r.t, r.MarkDamaged(r.t.Context(), p.Data.Object, backup.ErrDamaged))
		},
	} {
		t.Run(rule, func(t *testing.T) {
			r, files := newRepository(t, "zstd", false), tree{"f": pages(newRandom(1), 600)}
			parent := r.backUp(nil, files)
			damage(r, r.packs(parent)[1])
			if _, err := r.restore(parent); !errors.Is(err, backup.ErrDamaged) {
				t.Errorf("restore: %v", err)
			}
			w := r.begin(&parent)
			r.addChanges(w, files, files)
			e := r.publish(w)
			if n := r.newBlocks(e); n != 256 {
				t.Errorf("stored %d blocks, want the 256 of the lost pack", n)
			}
			must(t, r.DeleteBackup(t.Context(), parent.ID))
			_, err := r.DeleteIncomplete(t.Context())
			must(t, err)
			r.wantFiles(e, files)
			r.wantOnly(e)
		})
	}
}

func TestPacksAreRetainedIfTheirListIsUnreadable(t *testing.T) {
	for _, records := range [][]string{{"packs.json"}, {"packs.json", "begin.json"}} {
		random := newRandom(1)
		r := newRepository(t, "zstd", false)
		files := tree{"f": pages(random, 10)}
		parent := r.backUp(nil, files)
		e := r.backUp(&parent, files)
		for _, record := range records {
			r.edit("backups/"+e.ID+"/"+record, flipMiddle)
		}
		must(t, r.DeleteBackup(t.Context(), parent.ID))
		for _, record := range records {
			r.edit("backups/"+e.ID+"/"+record, flipMiddle)
		}
		r.wantFiles(e, files)
	}
}

func TestOversizedPackListIsNotStored(t *testing.T) {
	list := backup.PackList{Packs: []backup.Pack{{Data: backup.Stored{Object: strings.Repeat("x", 64<<20)}}}}
	err := newRepository(t, "zstd", false).SavePacks(t.Context(), "20260101T000000Z-test", list)
	if err == nil || !strings.Contains(err.Error(), "the limit is") {
		t.Errorf("SavePacks() = %v, want an error about the size limit", err)
	}
}

// A reader can enlarge a pooled buffer. A pack must have frames of frameBlocks even if it is written through that buffer.
func TestBackupAfterReadingALargeObjectIsRestorable(t *testing.T) {
	for _, compression := range []string{"zstd", "lz4", "none"} {
		t.Run(compression, func(t *testing.T) {
			r, files := newRepository(t, compression, false), tree{"f": pages(newRandom(1), 256)}
			_, err := r.Write(t.Context(), "large", files["f"][:1<<20], backup.CreateOptions{})
			must(t, err)
			object, err := r.Read(t.Context(), "large")
			must(t, err)
			_, err = io.Copy(io.Discard, object)
			must(t, errors.Join(err, object.Close()))
			r.wantFiles(r.backUp(nil, files), files)
		})
	}
}

// hookedContext calls hook in Err, which a repository in a directory calls before it opens an object.
type hookedContext struct {
	context.Context
	hook func()
}

func (c hookedContext) Err() error {
	c.hook()
	return c.Context.Err()
}

// The job that has deleted the pin may have missed the catalog entry, and would then delete the backup's objects.
func TestBackupThatLosesItsPinDuringPublicationIsWithdrawn(t *testing.T) {
	random := newRandom(1)
	r, files := newRepository(t, "zstd", false), tree{"old": pages(random, 10)}
	parent := r.backUp(nil, files)
	w := r.begin(&parent)
	r.addAll(w, tree{"old": files["old"], "new": pages(random, 10)})
	must(t, w.Finish())
	w.ctx = hookedContext{w.ctx, func() {
		if _, err := r.Backup(t.Context(), w.options.ID); err == nil {
			_ = os.Remove(filepath.Join(r.dir, "backups", w.options.ID, "begin.json")) // only the first call finds it
		}
	}}

	if _, err := w.Publish(backup.Entry{}); !errors.Is(err, backup.ErrNotFound) {
		t.Errorf("Publish: %v, want ErrNotFound", err)
	}
	if entries, err := r.Backups(t.Context()); len(entries) != 1 {
		t.Errorf("the catalog has %+v, %v; want only the parent", entries, err)
	}
	r.wantFiles(parent, files)
	r.wantOnly(parent)
}

func TestBackupWhosePackIsMarkedDuringPublicationIsWithdrawn(t *testing.T) {
	r, files := newRepository(t, "zstd", false), tree{"f": pages(newRandom(1), 10)}
	parent := r.backUp(nil, files)
	w := r.begin(&parent)
	r.addAll(w, files)
	must(t, w.Finish())
	w.ctx = hookedContext{w.ctx, func() {
		if _, err := r.Backup(t.Context(), w.options.ID); err == nil {
			must(t, r.MarkDamaged(t.Context(), r.packs(parent)[0].Data.Object, backup.ErrDamaged))
		}
	}}

	if _, err := w.Publish(backup.Entry{}); !errors.Is(err, errChanged) {
		t.Errorf("Publish: %v, want errChanged", err)
	}
	if entries, err := r.Backups(t.Context()); len(entries) != 1 {
		t.Errorf("the catalog has %+v, %v; want only the parent", entries, err)
	}
}
