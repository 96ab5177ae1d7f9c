package extract

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strconv"
)

// Files gives access to the files of a data directory. Paths are relative to it; those of a tablespace begin with
// pg_tblspc/OID.
type Files interface {
	// Open returns the content of a file, or fs.ErrNotExist.
	Open(ctx context.Context, path string) (io.ReadCloser, error)
}

// OIDs of system catalogs, which are the same in all versions of PostgreSQL.
const (
	classOID            = 1259
	databaseOID         = 1262
	sequenceOID         = 2224
	indexOID            = 2610
	inheritsOID         = 2611
	largeObjectOID      = 2613
	namespaceOID        = 2615
	largeObjectIndexOID = 2683
	// firstNormalOID is the lowest OID of an object that initdb has not created.
	firstNormalOID = 16384
)

// The layout of a heap page. See https://www.postgresql.org/docs/current/storage-page-layout.html.
const (
	pageSize        = 8192
	pageLowerAt     = 12 // pd_lower, the end of the item identifiers
	pageHeaderSize  = 24
	itemNormal      = 1  // LP_NORMAL
	tupleOffsetAt   = 22 // t_hoff, the start of the tuple's data
	tupleHeaderSize = 23
)

// tuple is the data of a catalog row. The leading columns of the catalogs have a fixed size and are never null.
type tuple []byte

// Offsets of columns in a tuple, which are the same in PostgreSQL 13 to 19. Each catalog begins with an OID.
const (
	nameAt      = 4  // relname, nspname, datname
	parentAt    = 4  // inhparent
	namespaceAt = 68 // relnamespace
	filenodeAt  = 88 // relfilenode
)

// oid returns the OID at an offset, or zero if the tuple is too short.
func (t tuple) oid(at int) uint32 {
	if len(t) < at+4 {
		return 0
	}
	return binary.NativeEndian.Uint32(t[at:])
}

func (t tuple) name() string {
	name, _, _ := bytes.Cut(t[min(nameAt, len(t)):], []byte{0})
	return string(name)
}

// scan calls visit for every tuple of a catalog, whether it is live, dead or uncommitted. The tuple is valid only
// during the call. A missing file has no tuples, and invalid items are skipped, because a backup may contain torn
// pages.
func scan(ctx context.Context, files Files, dir string, filenode uint32, visit func(tuple)) error {
	first := path.Join(dir, strconv.FormatUint(uint64(filenode), 10))
	page := make([]byte, pageSize)
	for segment, name := 0, first; ; segment, name = segment+1, fmt.Sprintf("%s.%d", first, segment+1) {
		file, err := files.Open(ctx, name)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		for {
			if _, err = io.ReadFull(file, page); err != nil {
				break
			}
			scanPage(page, visit)
		}
		file.Close()
		if err != io.EOF && err != io.ErrUnexpectedEOF {
			return fmt.Errorf("read %s: %w", name, err)
		}
	}
}

func scanPage(page []byte, visit func(tuple)) {
	lower := min(int(binary.NativeEndian.Uint16(page[pageLowerAt:])), len(page))
	for at := pageHeaderSize; at+4 <= lower; at += 4 {
		item := binary.NativeEndian.Uint32(page[at:])
		// The fields of a line pointer; see ItemIdData in PostgreSQL's itemid.h.
		start := int(item & 0x7fff)
		flags := item >> 15 & 3
		length := int(item >> 17)
		if flags != itemNormal || length < tupleHeaderSize || start+length > len(page) {
			continue
		}
		if offset := int(page[start+tupleOffsetAt]); offset < length {
			visit(page[start+offset : start+length])
		}
	}
}

// filenodeMapFile lists the files of the catalogs whose relfilenode in pg_class is zero.
const filenodeMapFile = "pg_filenode.map"

// readFilenodeMap returns the file numbers in the filenodeMapFile of a directory, by OID. The file has a magic number,
// a count, and that many pairs.
func readFilenodeMap(ctx context.Context, files Files, dir string) (map[uint32]uint32, error) {
	file, err := files.Open(ctx, path.Join(dir, filenodeMapFile))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	content, err := io.ReadAll(io.LimitReader(file, pageSize))
	if err != nil {
		return nil, err
	}
	t, filenodes := tuple(content), map[uint32]uint32{}
	for n := range min(int(t.oid(4)), len(content)/8) {
		filenodes[t.oid(8+8*n)] = t.oid(12 + 8*n)
	}
	return filenodes, nil
}

// databasesNamed returns the OIDs of the databases that have or once had the given name.
func databasesNamed(ctx context.Context, files Files, name string) (oids map[uint32]bool, err error) {
	filenodes, err := readFilenodeMap(ctx, files, "global")
	if err != nil {
		return nil, err
	}
	oids, rows := map[uint32]bool{}, 0
	err = scan(ctx, files, "global", filenodes[databaseOID], func(t tuple) {
		if rows++; t.name() == name {
			oids[t.oid(0)] = true
		}
	})
	if err != nil {
		return oids, err
	}
	if rows == 0 {
		return oids, errUnreadable
	}
	return oids, nil
}

// errUnreadable indicates that a catalog has no tuples in the expected format, for example because PostgreSQL was built
// with another page size.
var errUnreadable = errors.New("the system catalogs cannot be read without a server")
