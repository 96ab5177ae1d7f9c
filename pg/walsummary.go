package pg

// WALSummaryMajor is the first major version that can summarize WAL.
//
// See https://www.postgresql.org/docs/current/continuous-archiving.html#BACKUP-INCREMENTAL-BACKUP.
const WALSummaryMajor = 17

// WALSummary identifies a file in pg_wal/summaries. It lists the blocks that the WAL from Start up to End modifies.
type WALSummary struct {
	Timeline   Timeline
	Start, End LSN
}

// Relation identifies the files of a relation by the OIDs of its tablespace and database, and its file number. The
// database of a shared catalog is zero.
type Relation struct {
	Tablespace, Database, FileNumber uint32
}

// BackupSource is the server state that determines the method of a backup.
type BackupSource struct {
	SystemID SystemID
	Release  Release
	// History is the history of the timeline on which a backup would start.
	History TimelineHistory
	// Redo is the redo position of the last checkpoint or restartpoint. No backup starts before it.
	Redo    LSN
	Standby bool
	// Checksums and Summarizes are the values of data_checksums and summarize_wal.
	Checksums, Summarizes bool
	// SummariesRequested is set if the spec itself sets summarize_wal. The server cannot report that.
	SummariesRequested bool
	// BlockSize is the size of a page in bytes, and SegmentBlocks the number of pages in a full file of a relation.
	BlockSize, SegmentBlocks uint32
	// CanSummarize is set if the server's version is WALSummaryMajor or later.
	CanSummarize bool
	// Summaries lists the available summaries of all timelines, ordered by Start.
	Summaries []WALSummary
}
