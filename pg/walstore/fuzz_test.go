package walstore

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"io"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/ramhq/ram/pg"
)

const fuzzStart = pg.LSN(pg.MB)

func emptyStore(t testing.TB) *Store {
	s := open(t, t.TempDir())
	wal := pg.StoredWAL{SystemID: 1, History: pg.TimelineHistory{Timeline: 1}, Start: fuzzStart, End: fuzzStart}
	must(t, s.resume(control{WAL: wal, SegmentSize: pg.MB}))
	return s
}

// firstMessage returns an XLogData message with a segment header and one record.
func firstMessage() []byte {
	order, page, record := binary.NativeEndian, make([]byte, 40), make([]byte, 24)
	order.PutUint16(page[2:], 2) // XLP_LONG_HEADER
	order.PutUint64(page[8:], uint64(fuzzStart))
	order.PutUint32(record, 24)
	order.PutUint32(record[20:], crc32.Checksum(record[:20], crc32.MakeTable(crc32.Castagnoli)))
	return slices.Concat(binary.BigEndian.AppendUint64([]byte{'w'}, uint64(fuzzStart)), make([]byte, 16), page, record)
}

// feed passes messages to a receiver until it fails, and returns the last position that it has confirmed.
func feed(s *Store, messages ...[]byte) (confirmed pg.LSN) {
	var reply bytes.Buffer
	r := s.newReceiver(Source{Limit: pg.GB, OnChange: func() {}}, &reply)
	defer r.close()
	for _, m := range messages {
		if reply.Reset(); r.handleBatch(m, nil) != nil {
			break
		}
		confirmed = pg.LSN(binary.BigEndian.Uint64(reply.Bytes()[14:]))
	}
	return confirmed
}

// Whatever a primary sends, the confirmed WAL has been received, and is valid after a restart.
func FuzzReceive(f *testing.F) {
	f.Add(firstMessage(), append([]byte{'k'}, make([]byte, keepaliveSize-1)...))
	f.Add(firstMessage()[:80], firstMessage())
	f.Fuzz(func(t *testing.T, first, second []byte) {
		s := emptyStore(t)
		confirmed := feed(s, first, second)
		wal := open(t, s.dir).State().WAL
		if confirmed > wal.End || confirmed > fuzzStart+pg.LSN(len(first)+len(second)) {
			t.Errorf("confirmed %s, but the store has %+v", confirmed, wal)
		}
	})
}

// No request of a standby changes the store.
func FuzzServe(f *testing.F) {
	s := emptyStore(f)
	end := feed(s, firstMessage())
	for _, command := range []string{"IDENTIFY_SYSTEM", "TIMELINE_HISTORY 2", "START_REPLICATION 0/100000 TIMELINE 1"} {
		query, _ := (&pgproto3.Query{String: command}).Encode(nil)
		f.Add(query)
	}
	startup, _ := (&pgproto3.StartupMessage{ProtocolVersion: 3 << 16, Parameters: map[string]string{"user": "u"}}).Encode(nil)
	f.Fuzz(func(t *testing.T, requests []byte) {
		_ = s.Serve(t.Context(), struct {
			io.ReadCloser
			io.Writer
		}{io.NopCloser(bytes.NewReader(slices.Concat(startup, requests))), io.Discard})
		if wal := s.State().WAL; wal.End != end || !wal.Complete() {
			t.Errorf("the store has %+v, want the WAL up to %s", wal, end)
		}
	})
}
