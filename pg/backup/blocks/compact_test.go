package blocks

import (
	"slices"
	"testing"

	"github.com/ramhq/ram/pg/backup"
)

// decompressedBlocks returns the number of blocks that a restore decompresses.
func (r *testRepository) decompressedBlocks(e backup.Entry) (blocks int) {
	b, files, err := r.open(e)
	must(r.t, err)
	var requests []Request
	for _, f := range files {
		requests = append(requests, Request{File: f})
	}
	jobs, err := b.plan(r.t.Context(), requests)
	must(r.t, err)
	for _, j := range jobs {
		blocks += len(j.frames) * frameBlocks
	}
	return blocks
}

// Without compaction, a restore of the last backup would decompress 1.6 times the backup's size. With compaction, the
// factor is 1.2 for a large database. The test allows 1.4, because its packs are small and have partly used frames at
// both ends.
func TestCompactionBoundsBothTheBackupAndTheRestore(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test") // it takes many backups
	}
	const blocks = 3200
	random := newRandom(1)
	r, files := newRepository(t, "zstd", false), tree{"index": pages(random, 400), "table": pages(random, blocks-400)}
	for page := range slices.Chunk(files["index"], Size) { // an index compresses less
		for at := 400; at < 2400; at += 400 {
			changePage(random, page[at:])
		}
	}
	full := r.backUp(nil, files)
	e := full
	for round := range 60 {
		w := r.begin(new(e))
		for _, path := range []string{"index", "table"} {
			changed := make([]bool, len(files[path])/Size)
			for _, block := range random.Perm(len(changed))[:len(changed)/100] {
				changePage(random, files[path][block*Size:])
				changed[block] = true
			}
			if round%10 == 0 {
				r.addAll(w, tree{path: files[path]})
			} else {
				r.addBlocks(w, path, files[path], changed)
			}
		}
		if e = r.publish(w); e.Added > full.Added/20 {
			t.Errorf("backup %d added %d bytes, the full one %d", round, e.Added, full.Added)
		}
	}
	if n := r.decompressedBlocks(e); n > blocks*14/10 {
		t.Errorf("a restore decompresses %d blocks for %d", n, blocks)
	}
	r.wantFiles(e, files)
}

func TestMostlyDeadPackIsReleased(t *testing.T) {
	random := newRandom(1)
	r, files := newRepository(t, "zstd", false), tree{"dropped": pages(random, 230), "kept": pages(random, 26)}
	first := r.backUp(nil, files)
	delete(files, "dropped")
	last := r.backUp(new(r.backUp(&first, files)), files)
	if packs := r.packs(last); len(packs) != 1 || packs[0].Blocks != 26 {
		t.Errorf("the backup refers to %+v", packs)
	}
	r.wantFiles(last, files)
}

func TestSmallPacksAreMerged(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test") // it takes many backups
	}
	random := newRandom(1)
	r, files := newRepository(t, "zstd", false), tree{"log": pages(random, 1)}
	e := r.backUp(nil, files)
	for range maxSmallPacks + 10 {
		files[e.ID] = pages(random, 1)
		e = r.backUp(new(e), files)
	}
	if e.PackCount > maxSmallPacks+1 {
		t.Errorf("the backup refers to %d packs", e.PackCount)
	}
	r.wantFiles(e, files)
}
