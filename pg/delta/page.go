package delta

import "encoding/binary"

// Offsets in PageHeaderData and HeapTupleHeaderData.
const (
	pageLower      = 12 // preceded by pd_lsn, pd_checksum and pd_flags
	pageUpper      = 14
	pageSpecial    = 16
	pageSizeField  = 18
	pagePruneXID   = 20
	pageHeaderSize = 24

	tupleCommandID  = 8
	tupleInfomask   = 20
	tupleHeaderSize = 23

	linePointerSize = 4
	maxAlign        = 8
)

// volatileBytes moves the volatile bytes of a page to or from a buffer.
type volatileBytes struct {
	buffer  []byte
	joining bool // from the buffer to the page
	short   bool // the buffer ended while joining
	// commandID is the command ID of the previous tuple. The buffer stores differences, which compress better.
	commandID uint32
}

// splitVolatile zeroes the volatile bytes of a block, and appends them to buffer. A block that is not a page has none.
//
// A primary and its standby have the same rows in a page, but often not the same bytes, because replay does not
// reproduce hint bits, command IDs and unused space. These bytes, and the header fields that change with them, are the
// volatile part of a page; the rest is its stable part.
//
// The choice of the volatile bytes affects only the size of a transfer. Correctness requires only that joinVolatile
// undoes splitVolatile for any input. That holds because the positions of the volatile bytes depend only on the stable
// part.
//
// See https://www.postgresql.org/docs/current/storage-page-layout.html.
func splitVolatile(block, buffer []byte) []byte {
	v := volatileBytes{buffer: buffer}
	v.movePage(block)
	return v.buffer
}

// joinVolatile moves volatile bytes from buffer into the stable part of a block, and returns the rest of the buffer. It
// returns false if the buffer is too short.
func joinVolatile(block, buffer []byte) (rest []byte, ok bool) {
	v := volatileBytes{buffer: buffer, joining: true}
	v.movePage(block)
	return v.buffer, !v.short
}

// movePage moves all volatile bytes of a page: those of the header, the free space, the special space, and the hints
// and padding of each item. It does nothing for a block without a plausible page header.
func (v *volatileBytes) movePage(page []byte) {
	if len(page) != blockSize {
		return
	}
	field := func(offset int) int { return int(binary.LittleEndian.Uint16(page[offset:])) }
	lower := field(pageLower)
	upper := field(pageUpper)
	special := field(pageSpecial)
	hasPageSize := field(pageSizeField)&0xff00 == blockSize
	inOrder := lower <= upper && upper <= special
	inBounds := lower >= pageHeaderSize && special <= blockSize
	if !hasPageSize || !inOrder || !inBounds {
		return
	}
	v.move(page[:pageLower])
	v.move(page[pagePruneXID:pageHeaderSize])
	v.move(page[lower:upper])
	v.move(page[special:])
	for at := pageHeaderSize; at+linePointerSize <= lower; at += linePointerSize {
		if special < blockSize { // an index page, on which scans set LP_DEAD as a hint
			v.moveLowestBit(&page[at+2])
			continue
		}
		// A heap page, which has no special space. A line pointer has 15 bits of offset, 2 of flags and 15 of length.
		pointer := binary.LittleEndian.Uint32(page[at:])
		offset, length := int(pointer&0x7fff), int(pointer>>17)
		end := (offset + length + maxAlign - 1) &^ (maxAlign - 1)
		if offset >= upper && length >= tupleHeaderSize && end <= blockSize {
			v.moveCommandID(page[offset+tupleCommandID:])
			v.move(page[offset+tupleInfomask:][:2])
			v.move(page[offset+length : end])
		}
	}
}

// move moves one field to or from the buffer. Joining uses XOR instead of assignment, because the fields of a damaged
// page may overlap. A byte in two fields is stored as zero the second time, and assigning that zero would erase the
// byte.
func (v *volatileBytes) move(field []byte) {
	switch {
	case !v.joining:
		v.buffer = append(v.buffer, field...)
		clear(field)
	case len(v.buffer) < len(field):
		v.short = true
	default:
		for i := range field {
			field[i] ^= v.buffer[i]
		}
		v.buffer = v.buffer[len(field):]
	}
}

func (v *volatileBytes) moveLowestBit(field *byte) {
	bit := [1]byte{*field & 1}
	v.move(bit[:])
	*field = *field&^1 | bit[0]
}

// moveCommandID is like move for a tuple's command ID, but stores the difference from that of the previous tuple.
func (v *volatileBytes) moveCommandID(field []byte) {
	order := binary.LittleEndian
	switch {
	case !v.joining:
		id := order.Uint32(field)
		v.buffer, v.commandID = order.AppendUint32(v.buffer, id-v.commandID), id
		order.PutUint32(field, 0)
	case len(v.buffer) < 4:
		v.short = true
	default:
		v.commandID, v.buffer = v.commandID+order.Uint32(v.buffer), v.buffer[4:]
		order.PutUint32(field, order.Uint32(field)^v.commandID)
	}
}
