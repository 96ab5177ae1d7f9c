package raftstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"
)

// cachedEntries is the number of recent log entries cached in memory for replication. An entry can contain a whole spec,
// and only a member that lags needs older ones.
const cachedEntries = 16

// durableLog is Raft's persistent state apart from snapshots: the log, the current term, the vote and the last applied
// index.
type durableLog struct {
	*raft.LogCache
	stable  *raftboltdb.BoltStore
	applied *os.File
}

func openDurableLog(d *directory) (*durableLog, error) {
	bolt, err := raftboltdb.New(raftboltdb.Options{
		Path: d.file(logFile),
		BoltOptions: &bbolt.Options{
			Timeout:        time.Second, // no contention is expected, because this process has locked the directory
			NoFreelistSync: true,        // halves the writes; the freelist is rebuilt on open
			FreelistType:   bbolt.FreelistMapType,
		},
	})
	if err != nil {
		return nil, fmt.Errorf("raft log %s: %w; %s", d.file(logFile), err, rejoinAdvice(d.path))
	}
	reserveSpace(d.file(logFile))
	j := &durableLog{stable: bolt}
	if err := j.open(d, bolt); err != nil {
		return nil, errors.Join(fmt.Errorf("raft log: %w", err), j.close())
	}
	return j, nil
}

// open creates the cache in front of logs, and opens the file with the applied index.
func (j *durableLog) open(d *directory, logs raft.LogStore) (err error) {
	if j.LogCache, err = raft.NewLogCache(cachedEntries, logs); err != nil {
		return err
	}
	if j.applied, err = os.OpenFile(d.file(appliedFile), os.O_RDWR|os.O_CREATE, 0o600); err != nil {
		return err
	}
	return syncDirectory(d.path)
}

// logReserve is the disk space, in bytes, preallocated beyond the end of the log. hashicorp/raft panics when it cannot
// write its term or log, and ramd must keep running on a full disk so that operators can diagnose it. An idle cluster
// writes little.
const logReserve = 4 << 20

// reserveSpace preallocates logReserve bytes for the log. Errors are ignored.
func reserveSpace(path string) {
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return
	}
	defer file.Close()
	if info, err := file.Stat(); err == nil {
		_ = unix.Fallocate(int(file.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, info.Size()+logReserve)
	}
}

func (j *durableLog) close() error {
	err := j.stable.Close()
	if j.applied != nil {
		err = errors.Join(err, j.applied.Close())
	}
	return err
}

// appliedRecordSize is the size of the file "applied": index, term and a checksum of both.
const appliedRecordSize = 8 + 8 + 4

// saveApplied saves the index of the last applied entry, which is committed and already flushed to this node's disk.
// The index itself is not flushed: if a power failure loses it, the next start merely applies fewer entries before a
// leader is elected.
func (j *durableLog) saveApplied(index uint64) error {
	var entry raft.Log
	switch err := j.GetLog(index, &entry); {
	case errors.Is(err, raft.ErrLogNotFound):
		return nil // the entry is the last one of a snapshot, which stores the index itself
	case err != nil:
		return err
	}
	var record [appliedRecordSize]byte
	binary.BigEndian.PutUint64(record[:], index)
	binary.BigEndian.PutUint64(record[8:], entry.Term)
	binary.BigEndian.PutUint32(record[16:], crc32.ChecksumIEEE(record[:16]))
	_, err := j.applied.WriteAt(record[:], 0)
	return err
}

// knownCommitted returns the index that saveApplied stored before this process started, or 0 if there is no valid one.
// The log is committed up to that index.
//
// The index is valid only if the log has an entry with the saved index and term. Two logs that agree on one entry agree
// on all preceding entries, so the result is correct regardless of what happened to the disk. This is the Log Matching
// Property; see section 5.3 of https://raft.github.io/raft.pdf.
func (j *durableLog) knownCommitted() uint64 {
	var record [appliedRecordSize]byte
	if _, err := j.applied.ReadAt(record[:], 0); err != nil {
		return 0
	}
	if crc32.ChecksumIEEE(record[:16]) != binary.BigEndian.Uint32(record[16:]) {
		return 0
	}
	index := binary.BigEndian.Uint64(record[:])
	var entry raft.Log
	if err := j.GetLog(index, &entry); err != nil || entry.Term != binary.BigEndian.Uint64(record[8:]) {
		return 0
	}
	return index
}
