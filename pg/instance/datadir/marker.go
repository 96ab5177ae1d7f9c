package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/strictjson"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// MarkerFile is the name of the file in a data directory that contains its Marker. While a new data directory is being
// built, the staging directory has such a file too.
const MarkerFile = "ram.json"

// Marker records which node a data directory belongs to and how it was created.
type Marker struct {
	Cluster    string `json:"cluster"`
	Node       string `json:"node"`
	Generation uint64 `json:"generation"`
	// Complete is set only in the marker of the build directory. It means that the new data directory is ready to be
	// swapped in.
	Complete bool `json:"complete,omitempty"`
	// RewoundForTerm is the term of the primary to which the directory was last rewound.
	RewoundForTerm uint64 `json:"rewound_for_term,omitempty"`
	// RewoundState and RewoundCheckpoint are copied from the control file after the rewind.
	// They no longer match once a server has run on the directory as a primary.
	RewoundState      string `json:"rewound_state,omitempty"`
	RewoundCheckpoint pg.LSN `json:"rewound_checkpoint,omitempty"`
	// LinkedAt is the checkpoint at which a standby's directory was built in a major upgrade. Until the first start,
	// the directory has a copy of the primary's control file, so without LinkedAt it would be mistaken for a primary's
	// directory.
	LinkedAt pg.LSN `json:"linked_at,omitempty"`
	// Restored is the point at which the recovery of a restored directory ended.
	Restored *Recovered `json:"restored,omitempty"`
	// StagedFor is the restore of the cluster for which the directory was staged; zero for none.
	StagedFor uint64 `json:"staged_for,omitempty"`
	// Cloned is set for a standby that was created from another server or from a backup.
	Cloned bool `json:"cloned,omitempty"`
	// Tablespaces lists the external directories that a clone populates. They were empty beforehand.
	Tablespaces []string `json:"tablespaces,omitempty"`
	// Removed holds the time at which the directory was retired and the reason, as "RFC 3339 time: reason".
	Removed string `json:"removed,omitempty"`
	// Diverged is the WAL in the directory that no other server has.
	Diverged *pg.DivergedWAL `json:"diverged,omitempty"`
	// TrustedStart is the Dir.LastStart after which the node last proved the directory's WAL. It is -1 if no start suffices
	// as a proof, and zero if none has been recorded; see Config.RecordsStarts.
	TrustedStart int64 `json:"trusted_start,omitempty" since:"9"`
}

// isOwn reports whether m marks a data directory of this node.
func (l *Location) isOwn(m Marker) bool { return m.Cluster == l.Cluster && m.Node == l.Node }

// OwnGeneration returns the generation in the marker of the data directory, or zero if the marker is unreadable or
// belongs to another node. The generation identifies a directory even if its control file is damaged.
func (l *Location) OwnGeneration() uint64 {
	m, _, err := ReadMarker(l.User, l.Path)
	if err != nil || !l.isOwn(m) {
		return 0
	}
	return m.Generation
}

// ReadMarker reads the marker of a directory. It returns an error if the file cannot be read, or a newer version of ram
// wrote it. It returns false if the marker is missing or damaged: pg_rewind overwrites the file in place, and the
// directory must remain replaceable after an interruption. Dir.Describe reports damage that has any other cause.
func ReadMarker(as sysuser.User, dir string) (Marker, bool, error) {
	m, marked, err := readIntactMarker(as, dir)
	if errors.Is(err, strictjson.ErrDamaged) {
		err = nil
	}
	return m, marked, err
}

// readIntactMarker is like ReadMarker, but returns strictjson.ErrDamaged for a damaged marker.
func readIntactMarker(as sysuser.User, dir string) (Marker, bool, error) {
	path := filepath.Join(dir, MarkerFile)
	text, exists, err := as.ReadFile(path)
	if err != nil || !exists {
		return Marker{}, false, err
	}
	var m Marker
	const remedy = "check the disk, and restore the file; or, if other nodes have the data, move the directory away"
	if err := strictjson.DecodeFile(path, text, &m, remedy); err != nil {
		return Marker{}, false, err
	}
	return m, true, nil
}

// WriteMarker atomically writes the marker of a directory.
func (l *Location) WriteMarker(dir string, m Marker) error {
	text, err := json.Marshal(m)
	if err != nil {
		return err
	}
	if err := l.User.WriteFile(filepath.Join(dir, MarkerFile), append(text, '\n')); err != nil {
		return fmt.Errorf("write the marker of %s: %w", dir, err)
	}
	return nil
}

// Recovered is the point at which a recovery ended.
type Recovered struct {
	// LSN is the end of the last replayed record, which is also the start of Timeline.
	LSN pg.LSN `json:"lsn"`
	// Timeline is the new timeline of the recovered server. After a failed recovery, it is the timeline at the time of
	// the failure, or zero.
	Timeline pg.Timeline `json:"timeline"`
	// Time is the time of the last replayed commit, or zero if there was none.
	Time time.Time `json:"time,omitzero"`
	// Backup is the ID of the restored backup. It may be empty.
	Backup string `json:"backup,omitempty" since:"8"`
	// Warnings has one line for each property of the restored data that may need an operator's action.
	Warnings string `json:"warnings,omitempty"`
	// OldDefaults is as in pg.DataDirectory.
	OldDefaults bool `json:"old_defaults,omitempty" since:"8"`
}

// CheckOwn returns an error if the working directory dir exists and was not created for this node. A directory that is
// empty or contains only a partially written marker counts as this node's.
func (l *Location) CheckOwn(dir string) error {
	entries, err := l.User.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	m, marked, err := ReadMarker(l.User, dir)
	if err != nil {
		return err
	}
	if marked && l.isOwn(m) {
		return nil
	}
	for _, entry := range entries {
		if entry.Name() != MarkerFile+sysuser.TempSuffix {
			return fmt.Errorf("%s already exists and was not created for node %s of cluster %s; move it away",
				dir, l.Node, l.Cluster)
		}
	}
	return nil
}
