package sim

import (
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/rejoin"
)

// recordKind distinguishes the WAL records that S11 depends on.
type recordKind uint8

const (
	ordinaryRecord recordKind = iota
	onlineCheckpoint
	// shutdownCheckpoint also stands for the checkpoint that ends a crash recovery.
	shutdownCheckpoint
	endOfRecovery
)

func (k recordKind) isCheckpoint() bool { return k == onlineCheckpoint || k == shutdownCheckpoint }
func (k recordKind) isBoundary() bool   { return k == shutdownCheckpoint || k == endOfRecovery }

// checkpointInterval is the time from a promotion or a checkpoint until the next checkpoint has finished.
const checkpointInterval = time.Second

// nextKind returns the kind of the next record that a running primary writes.
func (d *disk) nextKind(now time.Duration) recordKind {
	for _, r := range slices.Backward(d.wal) {
		if now-r.at >= checkpointInterval {
			break
		}
		if r.kind != ordinaryRecord {
			return ordinaryRecord
		}
	}
	return onlineCheckpoint
}

// lastCheckpoint returns the index of the last checkpoint among the first n records, or zero.
func (d *disk) lastCheckpoint(n int) int {
	for i, r := range slices.Backward(d.wal[:n]) {
		if r.kind.isCheckpoint() {
			return i
		}
	}
	return 0
}

// oldestRetained returns the index of the first record that can be read. Like PostgreSQL, a disk keeps the WAL from its
// latest checkpoint on.
func (d *disk) oldestRetained() int { return min(d.oldest, d.lastCheckpoint(d.flushed)) }

// scan is pg.ScanWAL.
func (d *disk) scan(from, to pg.LSN) pg.WALScan {
	scan := pg.WALScan{End: from}
	first := int((from - lsn(0)) / (lsn(1) - lsn(0)))
	if first < d.oldestRetained() {
		return scan
	}
	for i := first; i < len(d.wal) && (to == 0 || lsn(i+1) <= to); i++ {
		scan.Last, scan.End, scan.AfterFirst = lsn(i), lsn(i+1), lsn(first+1)
		if first > 0 {
			scan.Previous = lsn(first - 1)
		}
		if d.wal[i].kind.isCheckpoint() {
			scan.Checkpoints = append(scan.Checkpoints, lsn(i))
		}
		if d.wal[i].kind.isBoundary() {
			scan.Boundaries = append(scan.Boundaries, lsn(i))
		}
	}
	return scan
}

// commonWAL returns the number of records that two disks share.
func commonWAL(d, other *disk) int {
	n := min(len(d.wal), len(other.wal))
	for n > 0 && d.wal[n-1] != other.wal[n-1] {
		n--
	}
	return n
}

// compareWAL is standby.Compare.
func compareWAL(d, primary *disk, from pg.LSN) pg.WALComparison {
	c := pg.WALComparison{End: pg.Position{Timeline: d.timeline(), LSN: lsn(len(d.wal))}}
	if fork, diverged := d.timelineHistory().Fork(primary.timelineHistory()); diverged {
		c.Fork = fork
	}
	crashedPrimary := d.dataDirectory().WasPrimary() && d.controlState != "shut down"
	if from == 0 {
		from = lsn(d.lastCheckpoint(d.flushed))
	}
	switch {
	case crashedPrimary && d.timeline() != primary.timeline():
	case len(d.wal) > primary.flushed, c.Fork.LSN != 0 && c.End.LSN > c.Fork.LSN:
	case len(d.wal) <= primary.oldest:
		c.Match = pg.WALUnavailable
	case commonWAL(d, primary) < len(d.wal):
	case from < lsn(primary.oldest):
		c.Match = pg.WALUnavailable
	default:
		c.Match = pg.WALMatches
	}
	return c
}

// proofFiles are the files in ramd's directory from which a host derives the standing of its WAL.
type proofFiles struct {
	proof      rejoin.Proof
	systemID   pg.SystemID
	generation uint64
	// granted is the generation that was last started or promoted as a primary. It is zero once the server has been seen
	// to run as a standby.
	granted uint64
}

// withoutOptionsFile is the rejoin.Host.Start of a directory on which no server has run.
const withoutOptionsFile = -1000

// prove updates the host's proof with an observation, as provision.Prover does.
func (h *host) prove(l nodeplan.HostState) nodeplan.HostState {
	a, d, files := h.ramd.assignment, &h.disk, &h.proofFiles
	if l.Data.State != pg.DirCluster || l.Data.Rewinding || l.Data.Generation == 0 || a.Release() != nil {
		return l
	}
	in := nodeplan.ProofInput(a, l)
	in.Start, in.Granted, in.Scan = d.lastStart, files.granted == d.generation, d.scan
	in.Data.BackupLabel = d.lastStart == 0 // a clone or a rewind leaves that file until the first start
	if d.lastStart == 0 || d.lastStart == d.hiddenStart {
		in.Start = withoutOptionsFile - d.lastStart
	}
	if len(d.wal) > 0 {
		// The control file has the timeline of the latest checkpoint, which lags behind a promotion.
		checkpoint := d.lastCheckpoint(d.flushed)
		in.Data.Checkpoint, in.Data.Timeline, in.Data.RecoveryTimeline = lsn(checkpoint), d.wal[checkpoint].timeline, d.timeline()
	}
	if files.systemID != d.systemID || files.generation != d.generation {
		files.systemID, files.generation = d.systemID, d.generation
		files.proof = rejoin.Initial(in, d.trustedStart, false)
	}
	if a.BeingAdopted() || h.w.mutation.TrustPositions {
		files.proof = rejoin.Trusted(in)
	}
	if files.proof.NeedsComparison() && l.Server.IsStandby() && a.Duty.Kind == state.DutyFollow {
		if up := h.w.byAddress[a.Primary().Host]; up != nil && up.server.writable() && h.connectsTo(up) {
			files.proof = files.proof.Compared(compareWAL(d, &up.disk, files.proof.CompareFrom()))
		}
	}
	files.proof = files.proof.Observe(in)
	d.trustedStart = files.proof.TrustedStart()
	if l.Server.State == pg.ServerRunning {
		h.unobservedCrash = 0
	}
	if a.Role() == state.RoleStandby && l.Server.State == pg.ServerRunning && l.Server.Recovery && !l.Promoting {
		files.granted = 0
	}
	l.Data = nodeplan.WithProof(a, l, files.proof)
	return l
}

// unwatchedRun is provision.UnwatchedRun.
func (h *host) unwatchedRun(data pg.DataDirectory) pg.UnwatchedRun {
	d := &h.disk
	data.Checkpoint = lsn(d.lastCheckpoint(d.flushed))
	return h.proofFiles.proof.UnwatchedRun(data, lsn(d.oldestRetained()), d.scan)
}

// recordStart records that ramd, or another program, has started a postmaster.
func (h *host) recordStart(byRam bool) {
	h.w.starts++
	h.disk.lastStart = h.w.starts
	if byRam {
		h.proofFiles.proof = h.proofFiles.proof.Started(h.w.starts)
	}
}

// cloneRequired begins a problem that no retry can fix, and noPrimary one that concerns the connection to the primary.
const (
	cloneRequired = "it must be cloned: "
	noPrimary     = "the primary is not available: "
)

// recordFailure records the problem of an action, as agent.Agent does.
func (r *ramd) recordFailure(action nodeplan.Action, problem string) {
	code := state.CodeActionFailed
	if strings.HasPrefix(problem, cloneRequired) || r.failure.ExhaustsRewinds(action, !strings.HasPrefix(problem, noPrimary)) {
		code = state.CodeActionImpossible
	}
	r.failure.Add(action, code, problem)
}

// verify compares the host's WAL with that of a primary, and applies rejoin.Verify.
func (h *host) verify(primary *host) (rejoin.Verdict, pg.WALComparison) {
	proof := h.proofFiles.proof
	comparison := compareWAL(&h.disk, &primary.disk, proof.CompareFrom())
	verdict := rejoin.Verify(proof, comparison)
	if h.w.mutation.RewindAnything && verdict.Repair == rejoin.Clone && comparison.Fork.LSN != 0 {
		verdict = rejoin.Verdict{Repair: rejoin.Rewind}
	}
	return verdict, comparison
}

// beginRejoin begins nodeplan.ActRewind. It returns an error message if the action cannot run now.
func (h *host) beginRejoin(a state.Assignment) (problem string) {
	up, problem := h.w.copySource(h, a, nodeplan.ActRewind)
	if problem != "" {
		return noPrimary + problem
	}
	verdict, _ := h.verify(up)
	if verdict.Repair == rejoin.Clone {
		return cloneRequired + verdict.Reason
	}
	h.disk.rewinding = verdict.Repair == rejoin.Rewind
	return ""
}

// completeRejoin completes nodeplan.ActRewind. It returns an error message on failure.
func (h *host) completeRejoin(a state.Assignment, up *host) (problem string) {
	d := &h.disk
	d.rewinding = false
	verdict, comparison := h.verify(up)
	switch verdict.Repair {
	case rejoin.Clone:
		return cloneRequired + verdict.Reason
	case rejoin.Follow:
		d.controlState = "in archive recovery"
		h.w.logf("%s: no rewind required", h.name)
	case rejoin.Rewind:
		h.w.checkRewind(h, up)
		d.copyFrom(&up.disk)
		h.w.logf("%s: rewind has completed at %s of timeline %d", h.name, lsn(d.flushed), d.timeline())
	}
	d.rewoundForTerm, d.trustedStart = a.Term, 0
	h.proofFiles.proof = h.proofFiles.proof.Repaired(verdict, comparison)
	return ""
}

// checkRewind checks that a host has itself written the last checkpoint that it shares with the primary.
func (w *World) checkRewind(h, primary *host) {
	i := h.disk.lastCheckpoint(commonWAL(&h.disk, &primary.disk))
	if checkpoint := h.disk.wal[i]; checkpoint.writer != h.name {
		w.violation("S11: %s is rewound to the checkpoint at %s, which %s has written", h.name, lsn(i), checkpoint.writer)
	}
}

// checkStart checks that an agent starts no server on WAL that a server without a grant has written. Such a node would
// confirm commits, serve reads and be a candidate. Only an operator may choose that WAL.
func (w *World) checkStart(h *host, a state.Assignment) {
	if h.disk.hasStrayWAL && !a.KeepsOwnHistory() {
		w.violation("S11: %s is started, although a server without a grant has written to its data", h.name)
	}
}

// runWithoutSignal stops ramd on a standby's host, and runs the server once without standby.signal. Half of the time,
// the file is then put back and the server started and stopped again, so that the control file shows nothing.
func (w *World) runWithoutSignal(h *host) {
	d := &h.disk
	isStandby := h.server != nil && h.server.running && h.server.recovery && w.Record.Assignments[h.name].Duty.Kind == state.DutyFollow
	// The accident costs the cluster a copy, which it can afford only while the primary works.
	primary := w.byName[w.Record.Primary]
	if !isStandby || !h.isRunning() || w.dataLost || primary == nil || !primary.server.writable() || d.damaged+d.beyondDamage != 0 {
		return
	}
	if !canFollow(d, &primary.disk) || d.timeline() != primary.disk.timeline() || w.Record.Upgrade != nil {
		return
	}
	w.logf("FAULT %s: the server runs once without standby.signal, from %s", h.name, lsn(len(d.wal)))
	w.loseCopy()
	h.ramd = nil
	h.terminateServer()
	h.recordStart(false)
	d.wal = slices.Clip(d.wal)
	w.appendKind(h, shutdownCheckpoint)
	for range w.random.IntN(50) {
		w.append(h)
	}
	d.checkpoint = lsn(len(d.wal))
	w.appendKind(h, shutdownCheckpoint)
	d.hasStrayWAL, d.rewoundForTerm = true, 0
	d.files.Standby, d.controlState = false, "shut down"
	if w.chance(50) {
		h.recordStart(false)
		d.files.Standby, d.controlState = true, "shut down in recovery"
		h.loseEvidenceOfRun()
	}
}

// loseEvidenceOfRun loses some of the files that show the latest start by another program, or none of them. The length of
// the WAL, which is random, selects them.
func (h *host) loseEvidenceOfRun() {
	d := &h.disk
	switch len(d.wal) % 4 {
	case 1:
		h.w.logf("FAULT %s: postmaster.opts is removed", h.name)
		d.hiddenStart = d.lastStart
	case 2:
		h.w.logf("FAULT %s: postmaster.opts and the proof are removed", h.name)
		d.hiddenStart = d.lastStart
		h.proofFiles = proofFiles{}
	case 3:
		h.w.logf("FAULT %s: the proof is removed", h.name)
		h.proofFiles = proofFiles{}
	}
}
