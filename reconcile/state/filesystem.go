package state

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
)

// DiskUse is a category of files that a node stores.
type DiskUse string

const (
	UseData        DiskUse = "data"
	UseWAL         DiskUse = "WAL"
	UseTablespaces DiskUse = "tablespaces"
	UseBackups     DiskUse = "backups" // a repository in a directory
	UseRamd        DiskUse = "ramd"    // ramd's own directory, with the Raft log
)

// FileSystem is the space usage of one file system that a node uses.
type FileSystem struct {
	// Contents lists the categories of files on it, in the order of the DiskUse constants.
	Contents []DiskUse `json:"contents"`
	// Size is the capacity available to users other than root. Free is the unused part, including Reserve.
	Size pg.Bytes `json:"size"`
	Free pg.Bytes `json:"free"`
	// Reserve is the size of a file that ramd deletes when PostgreSQL needs the space.
	Reserve pg.Bytes `json:"reserve,omitempty"`
	// MinFree is the spec's warning threshold for free space; zero for the default.
	MinFree pg.Bytes `json:"min_free,omitempty"`
	// ReadOnly is set if a directory of PostgreSQL on it is mounted read-only, and NoInodes if no file can be created.
	ReadOnly bool `json:"read_only,omitempty"`
	NoInodes bool `json:"no_inodes,omitempty"`
	// OldDirectories are old data directories that ramd keeps next to the current one. They are listed only while space is low.
	OldDirectories []string `json:"old_directories,omitempty"`
	// Unreplicated is measured only while space is low.
	Unreplicated pg.UnreplicatedSpace `json:"unreplicated,omitzero"`
}

// DiskSpeed is the time that a file system of PostgreSQL takes to write and flush one page.
type DiskSpeed struct {
	// Path is a directory on it, and Contents is as in FileSystem.
	Path     string    `json:"path"`
	Contents []DiskUse `json:"contents"`
	// Latest is the latest measurement. Sustained is the shortest of the last three, or zero if there are fewer.
	Latest    time.Duration `json:"latest_ns"`
	Sustained time.Duration `json:"sustained_ns,omitempty"`
}

// SlowFlush is the time for a flush from which any disk is slow. A rotating disk needs about half of it.
const SlowFlush = 20 * time.Millisecond

// TerminatedSession is a session that ramd has terminated because its temporary files filled a disk.
type TerminatedSession struct {
	pg.TemporaryUser
	// At is the time of the termination, on the node's clock.
	At time.Time `json:"at"`
}

// Bounds of the reserve size, on which IsFull, HasRoom and WantedReserve are based. The size is 1% of the file system,
// but at least the four WAL segments that PostgreSQL needs to recover.
const (
	minReserve = 64 * pg.MB
	maxReserve = pg.GB
	// reserveDivisor is the divisor that caps the reserve on a small file system.
	reserveDivisor = 16
)

func (f FileSystem) reserveSize() pg.Bytes {
	return min(max(f.Size/100, minReserve), maxReserve, f.Size/reserveDivisor)
}

// IsFull reports whether PostgreSQL is about to run out of space. The reserve is then deleted.
func (f FileSystem) IsFull() bool { return f.Size > 0 && f.Free < 2*f.reserveSize() }

// TemporaryExcess returns the size of the temporary files that must be removed from a full file system. It is zero if
// the file system is not full, or if temporary files are not the cause: they are smaller than the reserve, or it would
// be full without them. Small statements are thus not sacrificed for space that something else is about to take.
func (f FileSystem) TemporaryExcess() pg.Bytes {
	excess := max(2*f.reserveSize()-f.Free, f.reserveSize())
	if !f.IsFull() || f.Unreplicated.Temporary < excess {
		return 0
	}
	return excess
}

// Spare returns the space that other work may occupy while staying clear of the threshold of IsFull.
func (f FileSystem) Spare() pg.Bytes { return max(f.Free-3*f.reserveSize(), 0) }

// HasNoSpace reports whether there is less free space than PostgreSQL needs to start: one or a few WAL segments.
func (f FileSystem) HasNoSpace() bool { return f.Size > 0 && f.Free < f.reserveSize()/4 }

// HasRoom reports whether there is enough free space to run a primary: at least five times the reserve size.
func (f FileSystem) HasRoom() bool { return f.Size > 0 && f.Free >= 5*f.reserveSize() }

// WarnBelow returns the warning threshold for free space. If MinFree is set, the threshold is MinFree, but at least the
// threshold of IsFull. Otherwise it is 15% of the file system, up to 20 GB, but at least the threshold of HasRoom.
func (f FileSystem) WarnBelow() pg.Bytes {
	if f.MinFree > 0 {
		return max(f.MinFree, 2*f.reserveSize())
	}
	return max(defaultWarnBelow(f.Size), 5*f.reserveSize())
}

func defaultWarnBelow(size pg.Bytes) pg.Bytes { return min(size/100*15, 20*pg.GB) }

// WantedReserve returns the size that the reserve file should have. The file is created when space runs low, and
// deleted when the file system is full. A small file system has none.
func (f FileSystem) WantedReserve() pg.Bytes {
	size := f.reserveSize()
	switch {
	case f.IsFull(), size < minReserve:
		return 0
	case f.Reserve > 0:
		return f.Reserve
	case f.HasRoom() && f.Free < max(defaultWarnBelow(f.Size), 8*size):
		return size
	}
	return 0
}

// ForPostgres reports whether PostgreSQL stops accepting writes when the file system is full.
func (f FileSystem) ForPostgres() bool {
	return slices.ContainsFunc(f.Contents, func(use DiskUse) bool {
		return use == UseData || use == UseWAL || use == UseTablespaces
	})
}

// Uses returns Contents as a comma-separated list.
func (f FileSystem) Uses() string {
	uses := make([]string, len(f.Contents))
	for i, use := range f.Contents {
		uses[i] = string(use)
	}
	return strings.Join(uses, ", ")
}

// Name identifies the file system by its contents, for messages.
func (f FileSystem) Name() string { return "the disk with " + f.Uses() }

// String describes the free space, size and contents of the file system.
func (f FileSystem) String() string {
	return fmt.Sprintf("%s free of %s on %s", f.Free.Human(), f.Size.Human(), f.Name())
}

// FullDisk returns the file system that PostgreSQL on the node has filled, or is about to.
func (r Report) FullDisk() (FileSystem, bool) {
	i := slices.IndexFunc(r.FileSystems, func(f FileSystem) bool { return f.ForPostgres() && f.IsFull() })
	if i < 0 {
		return FileSystem{}, false
	}
	return r.FileSystems[i], true
}

func hasFullDisk(r Report) bool {
	_, full := r.FullDisk()
	return full
}

// LowDiskSpace reports whether a file system of the node's PostgreSQL has too little free space to run a primary.
func (r Report) LowDiskSpace() bool {
	return slices.ContainsFunc(r.FileSystems, func(f FileSystem) bool { return f.ForPostgres() && !f.HasRoom() })
}

// UnwritableDisk describes a file system on which PostgreSQL cannot create files, whatever its free space, or returns an
// empty string.
func (r Report) UnwritableDisk() string {
	for _, f := range r.FileSystems {
		switch {
		case f.ReadOnly:
			return f.Name() + " is mounted read-only"
		case f.NoInodes && f.ForPostgres():
			return f.Name() + " has no free inodes"
		}
	}
	return ""
}

// StorageFault describes the strongest evidence that the node's storage or data is damaged, or returns an empty string.
// certain is false if the server's log is the only evidence: any database user can raise an error with any text.
func (r Report) StorageFault() (fault string, certain bool) {
	if fault := r.UnwritableDisk(); fault != "" {
		return fault, true
	}
	switch d := r.Diagnostics; {
	case d == nil:
	case d.ChecksumFailures > 0 && d.ChecksumDatabase == "":
		return "PostgreSQL has found pages with a wrong checksum in the shared catalogs", true
	case d.ChecksumFailures > 0:
		return "PostgreSQL has found pages with a wrong checksum in database " + d.ChecksumDatabase, true
	case d.LoggedFault != "":
		return "PostgreSQL has logged " + d.LoggedFault + " within the last hour", false
	}
	return "", false
}
