// Package rejoin is the safety rule that a node's data must pass before it counts (S11), as package promotion is the
// rule for a new primary. It has no timeouts or preferences.
//
// Positions prove nothing by themselves, because two servers can write different WAL at one position of one timeline.
// Each node therefore keeps a [Proof]: a position up to which its WAL is known to be the cluster's. The WAL after that
// position extends the proof in three ways:
//
//   - A standby that ram started has received that WAL from the primary. A power failure does not affect this, and a
//     failover needs no further step.
//   - That WAL has no boundary (pg.WALScan.Boundaries), so the server that wrote the proven WAL has also written the rest.
//   - That WAL is the same as the primary's WAL, byte for byte.
//
// [Proof.Observe] applies the first two, which need no other node. [Verify] judges the result of the third, and decides
// whether a directory follows the primary unchanged, is rewound, or is cloned.
package rejoin

import (
	"cmp"
	"slices"

	"github.com/ramhq/ram/pg"
)

// Custody describes who can have written the WAL of a data directory after its proven part.
type Custody string

const (
	// Received means that only standbys which ram started have run, and that their WAL came from a primary of the cluster.
	Received Custody = ""
	// Relayed is like Received, but the WAL came through another standby. That standby could have begun to write its
	// own WAL.
	Relayed Custody = "relayed"
	// Written means that the server has run as the primary under a grant, and that only ram has started it since.
	Written Custody = "written"
	// Broken means that a server has run on the directory which ram did not start, or which ram did not promote.
	Broken Custody = "broken"
	// Refuted means that no comparison can prove the data any more. Only a clone repairs the directory.
	Refuted Custody = "refuted"
)

// Proof is what a node has established about the WAL of one data directory. Positions are zero if they are unknown.
type Proof struct {
	Custody Custody `json:"custody,omitempty"`
	// Refutation is the argument of Refute. It is empty if the WAL itself has refuted the proof.
	Refutation string `json:"refutation,omitempty"`
	// Start is the Host.Start of the latest observation.
	Start int64 `json:"start,omitempty"`
	// End is the position up to which a standby's WAL is the cluster's.
	End pg.LSN `json:"end,omitempty"`
	// Boundary is the first boundary after End. Only a comparison with the primary proves the WAL from there on.
	Boundary pg.LSN `json:"boundary,omitempty"`
	// Checkpoint is the earliest checkpoint that the server is known to have written itself, if Custody is Written.
	Checkpoint pg.Position `json:"checkpoint,omitzero"`
	// Watched is the latest checkpoint with which ram has seen the server run as its primary.
	Watched pg.LSN `json:"watched,omitempty"`
	// Running is the position at which ram first saw the server run as its primary, after ram's latest start or promotion
	// of it. It is zero until then.
	Running pg.LSN `json:"running,omitempty"`
	// ReceivedUpTo is as in pg.DataDirectory.
	ReceivedUpTo pg.LSN `json:"received_up_to,omitempty"`
}

// Host is one observation of a data directory and its server.
type Host struct {
	Data   pg.DataDirectory
	Server pg.Server
	// Start identifies the server that was last started on the directory, by anyone. It is negative if postmaster.opts is
	// missing: the directory is new or rewound, or someone has removed that file. It then changes with the control file.
	Start int64
	// Cloned is set if the directory was created from a base backup, and has not been rewound or compared since.
	Cloned bool
	// Granted is set if ram has started or promoted the server as the primary, and has not seen it as a standby since.
	Granted bool
	// Indirect is set if the standby may receive WAL from another source than a primary of the cluster. Direct is set if
	// it is assigned to stream from the primary, and does so.
	Indirect, Direct bool
	// Shutdown is the position of the primary's shutdown checkpoint during a switchover, and otherwise zero.
	Shutdown pg.LSN
	// MinRecoveryEnd is that of the control file if the server is stopped, and otherwise zero. The data files have the
	// effects of the records before it.
	MinRecoveryEnd pg.LSN
	// Scan reads the directory's WAL as pg.ScanWAL does.
	Scan func(from, to pg.LSN) pg.WALScan
}

// Initial returns the Proof for a data directory that has none: the directory is new, an earlier ram has managed it, or
// the proof was lost. Observe treats any start but Proof.Start as that of another program.
//
// trustedStart is the Proof.TrustedStart that is stored in the directory, or zero. hasRamOptions is whether the latest
// postmaster had ram's command line, which is the only evidence in a directory of an earlier ram.
func Initial(h Host, trustedStart int64, hasRamOptions bool) Proof {
	// Only a server removes the backup_label of a clone or a rewind.
	hasLostLabel := (h.Cloned || h.Data.RewoundForTerm != 0) && !h.Data.BackupLabel
	isNew := h.Start < 0 && !hasLostLabel
	switch {
	case trustedStart == noTrustedStart:
		return Proof{Custody: Broken, Start: h.Start}
	case trustedStart > 0 && h.Indirect:
		return Proof{Custody: Broken, Start: h.Start} // a scan of the relayed WAL has no proven position to begin at
	case trustedStart != 0:
		return Proof{Start: trustedStart}
	case isNew, hasRamOptions:
		return Trusted(h)
	}
	return Proof{}
}

// Trusted returns the Proof for a data directory whose WAL is the cluster's by definition, as in an adoption.
func Trusted(h Host) Proof { return Proof{Start: h.Start} }

// noTrustedStart differs from every Host.Start.
const noTrustedStart = -1

// TrustedStart returns the part of the proof that is also stored in the data directory, where it survives the loss of
// ramd's directory. It is Start if the WAL needs no other evidence, and otherwise a value that matches no start.
func (p Proof) TrustedStart() int64 {
	if p.Custody == Received || p.Custody == Written {
		return p.Start
	}
	return noTrustedStart
}

// Standing returns whether the proof covers all WAL of the directory.
func (p Proof) Standing() pg.WALStanding {
	switch p.Custody {
	case Received, Written:
		return pg.WALProven
	case Relayed:
		if p.Boundary != 0 {
			return pg.WALPending
		}
		return pg.WALProven
	}
	return pg.WALUnproven
}

// StandingWith returns whether the node's WAL is known to be the cluster's. Unlike Standing, it also accepts a running
// standby that another program has started, as during a pause, for as long as the proof covers all WAL that the standby
// has replayed.
func (p Proof) StandingWith(s pg.Server) pg.WALStanding {
	startedByOther := p.Custody == Broken && s.IsStandby()
	if !startedByOther {
		return p.Standing()
	}
	if p.Boundary != 0 {
		// A boundary is a record with which a primary starts or stops, so the standby itself may have written the WAL
		// after it. Only a comparison with the primary proves that WAL.
		return p.Standing()
	}
	if s.ReplayLSN == 0 {
		return pg.WALUnproven // the replay position is unknown
	}
	if p.End < s.ReplayLSN {
		return pg.WALUnproven
	}
	return pg.WALProven
}

// CompareFrom returns the position at which a comparison with the primary must begin, or zero for the latest checkpoint.
func (p Proof) CompareFrom() pg.LSN { return cmp.Or(p.Boundary, p.End) }

// Observe returns the proof after an observation. It calls h.Scan only for a cascading standby, and after custody was
// broken. It reads the WAL of a stopped server only once.
func (p Proof) Observe(h Host) Proof {
	p = p.withStart(h).withRole(h).withReplayed(h, h.MinRecoveryEnd)
	if h.Server.IsStandby() && h.Server.ReplayLSN != 0 {
		return p.extend(h)
	}
	// examine sets ReceivedUpTo if the WAL stays unproven, and the next start clears that field.
	examined := p.ReceivedUpTo != 0
	if h.Server.State == pg.ServerStopped && p.Standing() == pg.WALUnproven && !examined {
		return p.examine(h)
	}
	return p
}

// ShutDown returns the proof after ram has stopped the server, if no observation follows. start is as in Host, and c is
// the control file. The proof then includes the last records, which may be the primary's shutdown checkpoint. After a
// manual start, only the primary could prove that boundary.
func (p Proof) ShutDown(start int64, c pg.ControlData) Proof {
	receivedFromPrimary := p.Custody == Received && start == p.Start && c.State == "shut down in recovery"
	if receivedFromPrimary && p.End != 0 {
		p.End = max(p.End, c.MinRecoveryEnd)
	}
	return p
}

// Started returns the proof after ram has started the server. start is as in Host.
func (p Proof) Started(start int64) Proof {
	p.Start = start
	p.ReceivedUpTo = 0
	p.Running = 0
	return p
}

// IsOverwritten reports whether a stopped standby has other WAL than it has replayed, and so must not be started.
// minRecoveryEnd is as in Host, and insideRecord is pg.SpansRecord for the directory's WAL.
//
// A standby connects to its primary's address by itself, and its WAL receiver begins at the start of a segment. If that
// primary was rolled back and then started without ram, the receiver overwrites records that the standby has replayed. A
// start would replay the new records on top of the effects of the old ones.
func (p Proof) IsOverwritten(minRecoveryEnd pg.LSN, insideRecord func(pg.LSN) bool) bool {
	if p.End == 0 {
		return false // the server has not been consistent yet, so its minimum recovery point can be any position
	}
	if insideRecord(p.End) {
		return true
	}
	// The stored position can lag behind the control file.
	return minRecoveryEnd > p.End && insideRecord(minRecoveryEnd)
}

// withStart breaks custody if another program has started a server since the last observation, or if the evidence of the
// last start has been removed.
func (p Proof) withStart(h Host) Proof {
	if h.Start == p.Start {
		return p
	}
	if h.Start < 0 && h.Server.Guarded {
		return p // the removal counts once this server has stopped, because another one can then run unnoticed
	}
	p.Start = h.Start
	p.ReceivedUpTo = 0
	if h.Server.Guarded {
		return p // ram has started the server
	}
	if h.Start < 0 && h.Data.RewoundForTerm != 0 && h.Data.BackupLabel {
		return p // ram has run pg_rewind, whose backup_label the next start removes
	}
	return p.Break()
}

// Break returns the proof with broken custody. A refuted proof stays refuted.
func (p Proof) Break() Proof {
	if p.Custody != Refuted {
		p.Custody = Broken
	}
	return p
}

// Refute returns the proof of a directory that only a clone can repair, whatever its WAL. reason tells an operator why.
func (p Proof) Refute(reason string) Proof {
	p.Custody = Refuted
	p.Refutation = reason
	return p
}

// withRole updates the custody from the role in the control file: it records whether the server has written WAL as a
// primary, and whether it had a grant for that. A server has a grant if ram has started or promoted it as the primary.
// Writing with a grant yields Written, and writing without one yields Broken.
func (p Proof) withRole(h Host) Proof {
	if !h.Data.WasPrimary() {
		return p.asStandby()
	}
	if !h.Granted {
		if h.Data.RewoundForTerm != 0 {
			return p // the directory has passed Verify, and keeps the control file of a primary until the server starts
		}
		return p.Break() // the server has run as a primary without a grant
	}
	// The WAL of a primary that runs under ram's guard process is the cluster's history, whatever preceded its grant. A
	// grant alone proves nothing, so unproven WAL stays unproven until then.
	isPrimary := h.Server.Guarded && h.Server.State == pg.ServerRunning && !h.Server.Recovery
	if !isPrimary && p.Standing() == pg.WALUnproven {
		return p
	}
	// Verify permits pg_rewind only after a checkpoint that the server has written itself, so the proof records one.
	written := Proof{Custody: Written, Start: p.Start, Watched: p.Watched, Running: p.Running}
	if isPrimary && h.Data.ControlState == "in production" { // the control file is read after the probe
		written.Watched = h.Data.Checkpoint
		written.Running = cmp.Or(p.Running, h.Server.LSN)
	}
	switch {
	case h.Data.RecoveryTimeline > h.Data.Timeline:
		// The server has been promoted, and its latest checkpoint is still one that it has replayed.
	case p.Checkpoint.Timeline == h.Data.Timeline:
		written.Checkpoint = p.Checkpoint // the proof keeps the earliest checkpoint on this timeline
	default:
		written.Checkpoint = pg.Position{Timeline: h.Data.Timeline, LSN: h.Data.Checkpoint}
	}
	return written
}

// asStandby returns the proof of a directory whose control file is a standby's.
func (p Proof) asStandby() Proof {
	switch {
	case p.Custody == Written:
		// ram has rewound the directory, or has started the server as a standby on its own WAL. The proof begins again,
		// with the zero Custody, Received.
		return Proof{Start: p.Start}
	case p.Custody == Broken && p.End == 0:
		// A comparison has no proven position to begin at. Matching WAL at the end proves nothing, because a standby
		// with other data can have received that WAL. A primary that another program has demoted is such a standby too.
		return Proof{Custody: Refuted, Start: p.Start}
	}
	return p
}

// twoPages is a length of WAL that includes all of a boundary record.
const twoPages = 16 << 10

// extend advances End, the position up to which the WAL is known to be the cluster's, over the WAL of a running
// standby. WAL from a primary is trusted. Other WAL is scanned, and is proven up to its first boundary, a record with
// which a primary starts or stops. From there on, another server may have written the WAL.
func (p Proof) extend(h Host) Proof {
	if p.Custody == Received {
		if !h.Indirect {
			// WAL that comes directly from a primary is proven without a scan.
			p.End = h.Server.ReplayLSN
			return p
		}
		// The WAL may now come from another standby, which could have been promoted, so the scans begin.
		p.Custody = Relayed
		p.End = cmp.Or(p.End, h.Server.ReplayLSN) // a new clone has no position yet
	}
	if p.Custody == Refuted {
		return p
	}
	// The primary's own shutdown checkpoint in a switchover is the only boundary that needs no comparison.
	if p.Boundary != 0 && p.Boundary != h.Shutdown {
		// The WAL after the boundary does not matter until the comparison. The scan only checks that the boundary has
		// not been overwritten.
		return p.withScan(h.Scan(p.Boundary, p.Boundary+twoPages), 0, h.Shutdown)
	}
	if h.Server.LSN <= p.End {
		return p.withUpstream(h) // there is no new WAL to scan
	}
	p = p.withReplayed(h, h.Server.ReplayLSN)
	if p.Custody == Refuted {
		return p
	}
	checkpoint := h.Data.Checkpoint
	if checkpoint >= h.Server.LSN {
		checkpoint = 0 // the control file is newer than the probe
	}
	return p.withScan(h.Scan(p.End, h.Server.LSN), checkpoint, h.Shutdown).withUpstream(h)
}

// withReplayed refutes the proof, so that the node must be cloned, if the standby has replayed up to a position at
// which none of the records in its WAL ends. A WAL receiver has then overwritten the records that were replayed, and
// the data files may have changes that the cluster never made.
func (p Proof) withReplayed(h Host, replayed pg.LSN) Proof {
	// Only WAL that came through another standby, or from a server that ram did not control, needs the check.
	mayBeForeign := p.Custody == Relayed || p.Custody == Broken
	if !mayBeForeign {
		return p
	}
	if p.End == 0 {
		return p // a scan has no proven position to begin at
	}
	if replayed <= p.End {
		return p // all replayed WAL is proven
	}
	if !h.Scan(p.End, replayed).EndsAt(replayed) {
		p.Custody = Refuted
	}
	return p
}

// withUpstream ends the scans of a standby that has returned from a cascade to the primary.
func (p Proof) withUpstream(h Host) Proof {
	relayedWALProven := p.Custody == Relayed && p.Standing() == pg.WALProven
	streamsOnlyFromPrimary := h.Direct && !h.Indirect
	if relayedWALProven && streamsOnlyFromPrimary {
		p.Custody = Received
	}
	return p
}

// withScan advances End, the proven position, to the first boundary of a scan that covers End, or to the end of a scan
// without one. A boundary is a record with which a primary starts or stops, so another server may have written the WAL
// after it. The proof is refuted if the scan lacks a record that the WAL must have.
//
// checkpoint is the one in the control file, and shutdown a boundary that the primary is known to have written. Both
// may be zero.
func (p Proof) withScan(scan pg.WALScan, checkpoint, shutdown pg.LSN) Proof {
	if p.Boundary != 0 && !slices.Contains(scan.Boundaries, p.Boundary) {
		// The boundary is gone. A WAL receiver begins at the start of a segment, and so overwrites records that the
		// server has replayed.
		p.Custody = Refuted
		return p
	}
	for _, boundary := range scan.Boundaries {
		if boundary >= p.End && boundary != shutdown {
			p.End = boundary
			p.Boundary = boundary
			return p
		}
	}
	p.Boundary = 0
	// The scan has found no boundary. It must also have passed the control file's checkpoint, unless that is proven.
	if checkpoint < p.End || slices.Contains(scan.Checkpoints, checkpoint) {
		p.End = max(p.End, scan.End)
		return p
	}
	// The WAL between the proven position and the checkpoint has been removed or overwritten.
	p.Custody = Refuted
	return p
}

// examine reads the WAL of a stopped server after custody was broken, that is, after a server has run that ram did not
// control. If the WAL shows that this server has only been a standby, the WAL is proven again. Otherwise examine sets
// ReceivedUpTo, an upper bound of the WAL that the node may have confirmed, for use in a failover.
func (p Proof) examine(h Host) Proof {
	checkpoint := h.Data.Checkpoint
	// The scan begins at the proven position or at the latest checkpoint, whichever is earlier, and has no limit.
	scan := h.Scan(min(cmp.Or(p.End, checkpoint), checkpoint), 0)
	hasCheckpoint := slices.Contains(scan.Checkpoints, checkpoint)
	if hasCheckpoint && scan.End < p.End {
		// The directory is older than the proof, as after the return to a snapshot.
		p.End = 0
		p.Boundary = 0
		// Without a proven position, withRole refutes the proof of a standby.
		p = p.withRole(h)
	}
	if p.Custody == Broken && p.End != 0 {
		p = p.withScan(scan, checkpoint, 0)
	}
	onlyReceived := p.Custody == Broken && p.End != 0 && p.Boundary == 0
	if onlyReceived && hasCheckpoint && !h.Data.WasPrimary() {
		// The scan is complete and has no boundary (a record with which a primary starts or stops), so the other
		// program has run the server only as a standby. The custody becomes Received.
		return Proof{Start: p.Start, End: p.End}
	}
	if !hasCheckpoint {
		scan = h.Scan(checkpoint, 0) // the first scan has ended at a gap
	}
	p.ReceivedUpTo = max(receivedUpTo(h.Data, scan), p.End)
	return p
}

// receivedUpTo returns an upper bound of the WAL that a stopped server has received as a standby, as opposed to WAL
// that it has written itself. The scan must include the latest checkpoint.
func receivedUpTo(d pg.DataDirectory, scan pg.WALScan) pg.LSN {
	// Only a server that has completed its recovery has certainly written a boundary, the record with which it began to
	// write. Any other may have received all of its WAL.
	if !d.WasPrimary() || d.ControlState == "in crash recovery" {
		return scan.End
	}
	// The server has received nothing since the last boundary, other than the checkpoint of its final shutdown.
	for _, boundary := range slices.Backward(scan.Boundaries) {
		isFinalShutdown := d.ControlState == "shut down" && boundary == d.Checkpoint
		if !isFinalShutdown {
			return boundary
		}
	}
	return d.Checkpoint // no such boundary was scanned; the server wrote this checkpoint after it began to write
}
