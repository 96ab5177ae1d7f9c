package blocks

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"unicode/utf8"

	"github.com/ramhq/ram/pg/backup"
)

// File is a file or directory of a backup.
type File struct {
	// Path is clean and relative to the data directory. The files of a tablespace are below pg_tblspc/<oid>.
	Path   string
	Dir    bool
	Size   int64 // bytes
	CRC32C uint32
	// Extents are in ascending order. Blocks that none of them covers contain only zeros.
	Extents []Extent
}

// Extent is a run of blocks that are consecutive both in a file and in a pack.
type Extent struct {
	Block, Count uint32 // the first block in the file, and the number of blocks
	Pack         uint32 // position in the backup's list of packs
	Slot         uint32 // the first block in the pack
}

// maxFileSize limits the size of a file in bytes, because memory use is proportional to the size of the largest file.
// PostgreSQL splits relations into files of 1 GB.
const maxFileSize = 256 << 30

// Blocks returns the length of the file in blocks, of which the last may be short.
func (f File) Blocks() uint32 { return uint32((f.Size + Size - 1) / Size) }

// maxPath limits the length of a path in bytes, as Linux does. The work for a path grows with the square of its depth.
const maxPath = 4096

// checkFile rejects a path that leads outside the data directory, and an impossible length or size.
func checkFile(path string, size int64) error {
	if len(path) > maxPath {
		return fmt.Errorf("the path %.64q... has %d bytes, but the limit is %d", path, len(path), maxPath)
	}
	if path == "." || strings.ContainsRune(path, 0) || !fs.ValidPath(strings.ToValidUTF8(path, "?")) {
		return fmt.Errorf("the path %q is outside the directory", path)
	}
	if size < 0 || size > maxFileSize {
		return fmt.Errorf("file %q has %d bytes, but the limit is %d", path, size, maxFileSize)
	}
	return nil
}

// mapLine is the JSON form of a File.
type mapLine struct {
	Path    string `json:"path,omitempty"`
	HexPath string `json:"hex_path,omitempty"` // instead of Path, if that is not valid UTF-8
	Dir     bool   `json:"dir,omitempty"`
	Size    int64  `json:"size,omitempty"`
	CRC32C  uint32 `json:"crc32c,omitempty"`
	// Runs has three numbers for each run of blocks:
	//   1. its length;
	//   2. its pack, or -1 for a run of zeros;
	//   3. the distance of its first slot from the end of the file's previous run in that pack.
	//
	// Distances are small numbers, which compress several times better than absolute positions.
	Runs []int32 `json:"runs,omitempty"`
}

// encodeFile returns the line of the map for a file; see mapLine.Runs. Blocks of zeros after the last extent need no
// run.
func encodeFile(f File) mapLine {
	line := mapLine{Path: f.Path, Dir: f.Dir, Size: f.Size, CRC32C: f.CRC32C}
	if !utf8.ValidString(f.Path) {
		line.Path, line.HexPath = "", hex.EncodeToString([]byte(f.Path))
	}
	ends, block := map[uint32]uint32{}, uint32(0)
	for _, e := range f.Extents {
		if e.Block > block {
			line.Runs = append(line.Runs, int32(e.Block-block), -1, 0)
		}
		line.Runs = append(line.Runs, int32(e.Count), int32(e.Pack), int32(e.Slot-ends[e.Pack]))
		ends[e.Pack], block = e.Slot+e.Count, e.Block+e.Count
	}
	return line
}

// decode returns the File that the line describes. It returns an error if the path or size is invalid, or if an extent
// lies outside the file or the packs.
func (line mapLine) decode(packs []backup.Pack) (File, error) {
	f := File{Path: line.Path, Dir: line.Dir, Size: line.Size, CRC32C: line.CRC32C}
	path, err := hex.DecodeString(line.HexPath)
	if len(path) > 0 {
		f.Path = string(path)
	}
	if err := errors.Join(err, checkFile(f.Path, f.Size)); err != nil {
		return File{}, err
	}
	ends := map[int64]int64{} // by pack, the slot after its previous run
	block := int64(0)
	for runs := line.Runs; len(runs) > 0; runs = runs[3:] {
		if len(runs) < 3 || runs[0] <= 0 || block+int64(runs[0]) > int64(f.Blocks()) {
			return File{}, fmt.Errorf("the blocks of %q do not match its size", f.Path)
		}
		count, pack := int64(runs[0]), int64(runs[1])
		if pack != -1 {
			slot := ends[pack] + int64(runs[2])
			packExists := pack >= 0 && pack < int64(len(packs))
			if !packExists || slot < 0 || slot+count > int64(packs[pack].Blocks) {
				return File{}, fmt.Errorf("block %d of %q is outside the packs", block, f.Path)
			}
			f.Extents = append(f.Extents, Extent{uint32(block), uint32(count), uint32(pack), uint32(slot)})
			ends[pack] = slot + count
		}
		block += count
	}
	return f, nil
}
