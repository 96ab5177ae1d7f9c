package datadir

import (
	"context"
	"errors"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/strictjson"
)

const rewindFile = "rewinding.json"

// RewindState is the content of a state file that exists while pg_rewind may have modified the directory. Before and
// After are the generations of the directory before and after the rewind, and Term is the term of the source primary.
// SystemID is common to both servers.
type RewindState struct {
	Before   uint64      `json:"before"`
	After    uint64      `json:"after"`
	Term     uint64      `json:"term"`
	SystemID pg.SystemID `json:"system_id,omitempty"`
}

// Rewinding returns the RewindState and reports whether a rewind of the data directory was interrupted. It reports
// false if the state refers to an earlier directory or to a finished rewind. If the state file cannot be read, it
// reports true along with the error.
func (s *StateDir) Rewinding(mark Marker) (state RewindState, is bool, err error) {
	is, err = s.Read(rewindFile, &state)
	if errors.Is(err, strictjson.ErrDamaged) {
		return RewindState{}, true, nil // the file exists only during a rewind, and the clone that follows removes it
	}
	if err != nil {
		return state, true, err
	}
	own := s.dir.isOwn(mark)
	replaced := own && mark.Generation != state.Before && mark.Generation != state.After
	finished := own && state.Term != 0 && mark.RewoundForTerm == state.Term
	return state, is && !replaced && !finished, nil
}

// Rewind records the beginning and the end of a run of pg_rewind, so that an interrupted run is detected.
type Rewind struct {
	dir         *Location
	state       *StateDir
	control     *ControlFile
	conf        *Configuration
	certificate *Certificate
}

// Begin durably records that a rewind for term is starting. It also clears Marker.RewoundForTerm, so that a
// marker with the new term proves that the rewind has finished.
func (r *Rewind) Begin(generation, term uint64, system pg.SystemID) error {
	mark, _, err := ReadMarker(r.dir.User, r.dir.Path)
	if err != nil {
		return err
	}
	if mark.RewoundForTerm != 0 {
		mark.RewoundForTerm = 0
		if err := r.dir.WriteMarker(r.dir.Path, mark); err != nil {
			return err
		}
	}
	state := RewindState{Before: mark.Generation, After: generation, Term: term, SystemID: system}
	return r.state.Write(rewindFile, state)
}

// Cancel removes the RewindState of a rewind that has modified nothing.
func (r *Rewind) Cancel() error { return r.state.remove(rewindFile) }

// End turns the rewound directory into this node's standby. pg_rewind has copied the primary's configuration,
// certificate and marker, so End replaces them with those of this node. The new marker lists the given
// tablespaces. The RewindState is removed last.
func (r *Rewind) End(ctx context.Context, generation, term uint64, files pg.ConfigFiles, tablespaces []string) error {
	files.Standby = true
	if err := errors.Join(r.conf.writeTo(r.dir.Path, files), r.certificate.Restore(files)); err != nil {
		return err
	}
	control, err := r.control.Read(ctx)
	if err != nil {
		return err
	}
	m := Marker{
		Cluster: r.dir.Cluster, Node: r.dir.Node, Generation: generation,
		Tablespaces: tablespaces, RewoundForTerm: term, RewoundState: control.State, RewoundCheckpoint: control.Checkpoint,
	}
	if err := r.dir.writeTrustedMarker(r.dir.Path, m); err != nil {
		return err
	}
	r.dir.Failpoint("rewound")
	if err := r.state.remove(rewindFile); err != nil {
		return err
	}
	r.dir.Logger.Info().Uint64("term", term).Msg("the data directory can follow the primary")
	return r.certificate.removeSaved()
}

// ErrRewinding is returned for a data directory whose rewind was interrupted.
var ErrRewinding = errors.New("pg_rewind was interrupted")
