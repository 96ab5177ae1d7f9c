package state

import (
	"slices"
	"time"
)

// FromArchive stands for the WAL archive as the source of a transfer. It is not a valid node name.
const FromArchive = "(archive)"

// Transfer names the source and the recipient of PhaseTransfer.
type Transfer struct {
	// From is a WAL witness, a standby or FromArchive.
	From string `json:"from"`
	// To is the standby that would become the primary.
	To string `json:"to"`
}

// EndedTransfer is a transfer that has nothing more to deliver.
type EndedTransfer struct {
	Transfer
	// Failure is why it has stalled; empty if the standby has replayed all WAL that the archive has for it.
	Failure string `json:"failure,omitempty"`
}

// TransferReport is the progress of the transfer in a standby's assignment.
type TransferReport struct {
	// IdleFor is how long the standby has neither received nor replayed WAL under that assignment.
	IdleFor time.Duration `json:"idle_for_ns,omitempty"`
	// Exhausted is set if the archive is readable, and has no WAL with which the standby can continue.
	Exhausted bool `json:"exhausted,omitempty"`
	// Problem is why the archive cannot be read; empty if it can.
	Problem string `json:"problem,omitempty" compare:"-"`
}

// Ended returns the outcome of a transfer, and whether it has one.
func (in FailoverInput) Ended(t Transfer) (_ EndedTransfer, ended bool) {
	if i := slices.IndexFunc(in.Transfers, func(e EndedTransfer) bool { return e.Transfer == t }); i >= 0 {
		return in.Transfers[i], true
	}
	return EndedTransfer{}, false
}

// ArchivePending reports whether there is an archive that a node has not tried to replay in this failover.
func (in FailoverInput) ArchivePending(node string) bool {
	_, ended := in.Ended(Transfer{From: FromArchive, To: node})
	return in.Archive && !ended
}

// FetchesWAL reports whether a detached standby is the recipient of a transfer.
func (a Assignment) FetchesWAL() bool { return a.Duty.Replay.FetchFrom != "" }

// FetchesFromArchive reports whether a detached standby replays the archive.
func (a Assignment) FetchesFromArchive() bool { return a.Duty.Replay.FetchFrom == FromArchive }

// FetchesFromWitness reports whether a detached standby receives WAL from a witness.
func (a Assignment) FetchesFromWitness() bool {
	return a.FetchesWAL() && !a.FetchesFromArchive() && a.Duty.Replay.Standby == nil
}

// Isolated reports whether a standby must receive WAL from no source, as a promise requires.
func (a Assignment) Isolated() bool { return a.Detached() && !a.Data.Spooled() && !a.FetchesWAL() }
