package raftstore

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"
)

// guardedLog is the log that hashicorp/raft uses. It fails the fsm if an applied entry is overwritten.
//
// That takes a leader that lacks committed entries, which Raft excludes unless a voter has lost entries or votes; see
// the Leader Completeness Property in figure 3 of https://raft.github.io/raft.pdf.
type guardedLog struct {
	*durableLog
	fsm *fsm
}

// DeleteRange implements raft.LogStore. Compaction always keeps the last entry, so a range that includes it conflicts
// with the leader's log.
func (l guardedLog) DeleteRange(from, to uint64) error {
	last, err := l.LastIndex()
	if err != nil {
		return err
	}
	if to >= last && from <= l.fsm.applied.Load() {
		// Stop the store, and lower the saved applied index, so that the next start replays only the entries that both
		// histories share.
		l.fsm.fail(ErrOverwritten)
		if err := l.saveApplied(from - 1); err != nil {
			return err
		}
	}
	return l.durableLog.DeleteRange(from, to)
}

// position identifies a log entry. The zero value precedes the first entry.
type position struct{ index, term uint64 }

// conflicts reports whether no log can contain both entries. The terms in a log never decrease.
func (p position) conflicts(q position) bool {
	fallsAfterP := p.index <= q.index && p.term > q.term
	fallsAfterQ := q.index <= p.index && q.term > p.term
	return fallsAfterP || fallsAfterQ
}

// screenRequests passes the requests of other members on to Raft, until the store has stopped. A request that this node
// cannot follow stops the store instead.
func (s *Store) screenRequests() {
	for {
		var rpc raft.RPC
		select {
		case rpc = <-s.transport.NetworkTransport.Consumer():
		case <-s.done:
			return
		}
		if s.hasDiverged(rpc.Command) {
			s.fsm.fail(fmt.Errorf("raft directory %s: %w; if the other nodes have a Raft leader without this one, %s",
				s.directory.path, ErrDiverged, rejoinAdvice(s.directory.path)))
			rpc.Respond(nil, ErrDiverged)
			continue
		}
		select {
		case s.transport.screened <- rpc:
		case <-s.done:
			return
		}
	}
}

// hasDiverged reports whether a request conflicts with this node's snapshot, or reuses the index and term of an entry
// for other data. hashicorp/raft would take such an entry for a duplicate.
func (s *Store) hasDiverged(request any) bool {
	// The order matters: term must be at least the one in which the snapshot's entries were committed. The leader of an
	// earlier term may lack them.
	snapshot := *s.snapshots.latest.Load()
	term := s.raft.CurrentTerm()
	differs := func(entry *raft.Log) bool {
		if snapshot.conflicts(position{entry.Index, entry.Term}) {
			return true
		}
		var stored raft.Log
		// An entry that is new or already compacted cannot be compared.
		if s.log.GetLog(entry.Index, &stored) != nil {
			return false
		}
		return stored.Term == entry.Term && !bytes.Equal(stored.Data, entry.Data)
	}
	// A request from an earlier term is no evidence, and Raft rejects it anyway.
	switch r := request.(type) {
	case *raft.AppendEntriesRequest:
		return r.Term >= term &&
			(snapshot.conflicts(position{r.PrevLogEntry, r.PrevLogTerm}) || slices.ContainsFunc(r.Entries, differs))
	case *raft.InstallSnapshotRequest:
		return r.Term >= term && snapshot.conflicts(position{r.LastLogIndex, r.LastLogTerm})
	}
	return false
}
