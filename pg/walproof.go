package pg

// WALStanding is whether the WAL of a data directory is known to lie within the history of its cluster.
type WALStanding string

const (
	// WALProven is the standing of a directory whose WAL only the cluster's primaries have written. Its end can still lie
	// beyond the point at which a later primary has left its timeline.
	WALProven WALStanding = ""
	// WALPending is the standing of a cascading standby with WAL that has yet to be compared with the primary's.
	WALPending WALStanding = "pending"
	// WALUnproven is the standing of a directory to which another server may have written.
	WALUnproven WALStanding = "unproven"
)

// WALMatch is the result of comparing the WAL of a data directory with that of a primary.
type WALMatch int

const (
	// WALDiffers means that the directory has WAL which the primary lacks, or would write such WAL in crash recovery.
	WALDiffers WALMatch = iota
	// WALUnavailable means that the timelines and positions fit, but that a server has removed some of the WAL.
	WALUnavailable
	// WALMatches means that all of the requested WAL is the same, byte for byte.
	WALMatches
)

// WALComparison relates the WAL of a data directory to that of a primary. The zero WALComparison proves nothing.
type WALComparison struct {
	Match WALMatch
	// End is the end of the directory's last valid record. Its LSN is zero if the WAL was not read, or lacks the latest
	// checkpoint.
	End Position
	// Fork is the point at which the primary's timeline history leaves that of the directory. It is zero if the two
	// histories are the same, or have nothing in common.
	Fork Switchpoint
}

// UnwatchedRun is where a server that ram did not observe may have begun to write the WAL of a primary. If the disks had
// returned to a snapshot, other nodes have different WAL at the same positions. The zero UnwatchedRun means that there
// was no such server.
type UnwatchedRun struct {
	// Begin is the position up to which the WAL is the cluster's.
	Begin LSN `json:"begin"`
	// AfterBoundary is the end of the record at Begin if that is a boundary (WALScan.Boundaries), and otherwise zero.
	AfterBoundary LSN `json:"after_boundary,omitempty"`
}

// MayHide reports whether WAL that ends at the given position may have records that the primary lacks, even if the
// primary's WAL is longer.
func (r UnwatchedRun) MayHide(end LSN) bool {
	if r.Begin == 0 || end <= r.Begin {
		return false
	}
	// The standbys receive the checkpoint of a clean shutdown, with which the next run begins.
	endsWithBoundary := r.AfterBoundary != 0 && WALScan{End: r.AfterBoundary}.EndsAt(end)
	return !endsWithBoundary
}
