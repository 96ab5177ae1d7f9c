package datadir

import (
	"context"
	"errors"

	"github.com/ramhq/ram/pg"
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
func (d *Dir) Rewinding(mark Marker) (state RewindState, is bool, err error) {
	is, err = d.ReadState(rewindFile, &state)
	if err != nil {
		return state, true, err
	}
	if is && state == (RewindState{}) {
		return state, true, nil // the file is damaged, but it exists only during a rewind
	}
	own := d.isOwn(mark)
	replaced := own && mark.Generation != state.Before && mark.Generation != state.After
	finished := own && state.Term != 0 && mark.RewoundForTerm == state.Term
	return state, is && !replaced && !finished, nil
}

// BeginRewind durably records that a rewind for term is starting. It also clears Marker.RewoundForTerm, so that a
// marker with the new term proves that the rewind has finished.
func (d *Dir) BeginRewind(generation, term uint64, system pg.SystemID) error {
	mark, _, err := ReadMarker(d.User, d.Path)
	if err != nil {
		return err
	}
	if mark.RewoundForTerm != 0 {
		mark.RewoundForTerm = 0
		if err := d.WriteMarker(d.Path, mark); err != nil {
			return err
		}
	}
	return d.WriteState(rewindFile, RewindState{Before: mark.Generation, After: generation, Term: term, SystemID: system})
}

// CancelRewind removes the RewindState of a rewind that has modified nothing.
func (d *Dir) CancelRewind() error { return d.removeState(rewindFile) }

// EndRewind turns the rewound directory into this node's standby. pg_rewind has copied the primary's configuration,
// certificate and marker, so EndRewind replaces them with those of this node. The new marker lists the given
// tablespaces. The RewindState is removed last.
func (d *Dir) EndRewind(ctx context.Context, generation, term uint64, files pg.ConfigFiles, tablespaces []string) error {
	files.Standby = true
	if err := errors.Join(d.writeConfigTo(d.Path, files), d.RestoreCertificate(files)); err != nil {
		return err
	}
	control, err := d.ReadControl(ctx)
	if err != nil {
		return err
	}
	m := Marker{
		Cluster: d.Cluster, Node: d.Node, Generation: generation,
		Tablespaces: tablespaces, RewoundForTerm: term, RewoundState: control.State, RewoundCheckpoint: control.Checkpoint,
	}
	if err := d.WriteMarker(d.Path, m); err != nil {
		return err
	}
	d.Step("rewound")
	if err := d.removeState(rewindFile); err != nil {
		return err
	}
	d.Logger.Info().Uint64("term", term).Msg("data directory rewound")
	return d.removeSavedCertificate()
}

// ErrRewinding is returned for a data directory whose rewind was interrupted.
var ErrRewinding = errors.New("pg_rewind was interrupted")
