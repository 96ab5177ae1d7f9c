package blocks

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/backup"
)

func TestSingleBlocksAreReadWithoutTheRestOfThePack(t *testing.T) {
	for _, encrypted := range []bool{false, true} {
		random := newRandom(1)
		content := slices.Concat(pages(random, 250), zeroBlock[:], pages(random, 1)[:100])
		r := newRepository(t, "none", encrypted)
		e := r.backUp(nil, tree{"f": content})
		r.edit(r.packs(e)[0].Data.Object, flipMiddle) // in a frame that is not needed
		b, files, err := r.open(e)
		must(t, err)
		wanted := []uint32{0, 15, 16, 200, 250, 251}
		got := &Buffer{Blocks: wanted, Data: bytes.Repeat([]byte{1}, len(wanted)*Size)}
		requests := []Request{{File: files[0], Blocks: wanted, To: got}}
		must(t, b.Read(t.Context(), requests, 2))
		digests, err := b.Digests(t.Context(), files[0])
		must(t, err)
		for i, block := range wanted {
			want := content[block*Size : min(int(block+1)*Size, len(content))]
			if !bytes.Equal(got.Data[i*Size:][:len(want)], want) || digests[block] != Sum(want) {
				t.Errorf("block %d or its digest differs", block)
			}
		}

	}
}

func TestDamagedOrForgedPackIsRejected(t *testing.T) {
	for _, encrypted := range []bool{false, true} {
		for _, rule := range []string{"changed", "truncated", "swapped", "swapped with its index"} {
			t.Run(fmt.Sprintf("%s, encrypted %v", rule, encrypted), func(t *testing.T) {
				r := newRepository(t, "none", encrypted)
				e := r.backUp(nil, tree{"f": pages(newRandom(1), 512)})
				packs, want := r.packs(e), backup.ErrDamaged
				replace := func(object, by string) {
					r.edit(by, func(b []byte) []byte { r.edit(object, func([]byte) []byte { return b }); return b })
				}
				switch rule {
				case "changed":
					r.edit(packs[0].Data.Object, flipMiddle)
				case "truncated":
					r.edit(packs[0].Data.Object, func(b []byte) []byte { return b[:len(b)/2] })
				case "swapped with its index":
					replace(packs[0].Index.Object, packs[1].Index.Object)
					fallthrough
				case "swapped":
					if replace(packs[0].Data.Object, packs[1].Data.Object); encrypted {
						want = backup.ErrUnauthenticated
					}
				}
				if _, err := r.restore(e); !errors.Is(err, want) {
					t.Errorf("got %v, want %v", err, want)
				}
			})
		}
	}
}

// Such a pack is exactly as it was written, so its SHA-256 is correct.
func TestCheckPacksFindsShortFrames(t *testing.T) {
	for frame, wantErr := range map[int]string{frameBlocks: "", 12: "a frame has 65536 bytes", 8: "does not describe 20"} {
		r := newRepository(t, "lz4", true)
		w := r.begin(nil)
		lane := w.packs.acquire()
		must(t, lane.begin())
		w.packs.release(lane)
		pack := lane.current
		pack.object.Abort()
		var err error
		pack.object, err = r.Create(t.Context(), pack.name+backup.PackSuffix, backup.CreateOptions{FrameSize: frame * Size})
		must(t, err)
		r.addAll(w, tree{"f": pages(newRandom(1), 20)})
		b, _, err := r.open(r.publish(w))
		must(t, err)
		err = b.CheckPacks(t.Context())
		if errors.Is(err, backup.ErrDamaged) != (wantErr != "") || err != nil && !strings.Contains(err.Error(), wantErr) {
			t.Errorf("with frames of %d blocks: got %v, want %q", frame, err, wantErr)
		}
	}
}

func TestInvalidLineOfAMapIsRejected(t *testing.T) {
	for rule, line := range map[string]mapLine{
		"a path outside the directory":          {Path: "../x"},
		"an absolute path":                      {Path: "/x"},
		"an encoded path outside the directory": {Path: "x", HexPath: "2e2e2f78"},
		"a very deep path":                      {Path: string(bytes.Repeat([]byte("a/"), maxPath)) + "x"},
		"no path":                               {},
		"a negative size":                       {Path: "x", Size: -1},
		"too many blocks":                       {Path: "x", Size: Size, Runs: []int32{2, 0, 0}},
		"an incomplete run":                     {Path: "x", Size: Size, Runs: []int32{1, 0}},
		"an unknown pack":                       {Path: "x", Size: Size, Runs: []int32{1, 1, 0}},
		"a slot before the pack":                {Path: "x", Size: Size, Runs: []int32{1, 0, -1}},
		"a slot after the pack":                 {Path: "x", Size: Size, Runs: []int32{1, 0, 4}},
	} {
		if f, err := line.decode([]backup.Pack{{Blocks: 4}}); err == nil {
			t.Errorf("%s: decoded as %+v", rule, f)
		}
	}
}

func TestUnknownMembersAreNeitherIgnoredNorTakenForDamage(t *testing.T) {
	for kind, objectOf := range map[string]func(*testRepository, backup.Entry) string{
		"map":   func(_ *testRepository, e backup.Entry) string { return backup.MapName(e.ID) },
		"index": func(r *testRepository, e backup.Entry) string { return r.packs(e)[0].Name() + backup.IndexSuffix },
	} {
		r := newRepository(t, "zstd", false)
		e := r.backUp(nil, sample(newRandom(1)))
		name := objectOf(r, e)
		object, err := r.Read(t.Context(), name)
		must(t, err)
		text, err := io.ReadAll(object)
		must(t, errors.Join(err, object.Close()))
		_, err = r.Write(t.Context(), name, append([]byte(`{"invented":1,`), text[1:]...), backup.CreateOptions{})
		must(t, err)
		if _, err := r.restore(e); !errors.Is(err, backup.ErrFormat) || errors.Is(err, backup.ErrDamaged) {
			t.Errorf("%s: got %v, want ErrFormat", kind, err)
		}
	}
}

func TestCRCOfPiecesEqualsThatOfTheWhole(t *testing.T) {
	content := pages(newRandom(1), 3)
	want := crc32.Checksum(content, castagnoli)
	for _, at := range []int{0, 1, 399, Size, len(content)} {
		first, second, after := content[:at], content[at:], int64(len(content)-at)
		joined := concat(crc32.Checksum(first, castagnoli), crc32.Checksum(second, castagnoli), after)
		filled := crcOfZeros(int64(len(content))) ^ crcChange(second, 0) ^ crcChange(first, after)
		if joined != want || filled != want {
			t.Errorf("split at %d: %08x and %08x, want %08x", at, joined, filled, want)
		}
	}
}
