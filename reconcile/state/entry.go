package state

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"

	"github.com/ramhq/ram/pg/base/strictjson"
)

// entry is one entry of the Raft log. It has the change that the leader computed, not the command, so members of
// different versions have identical states.
type entry struct {
	// Format is the format of the cluster state after the entry.
	Format int `json:"format"`
	// Base is the Record.Version to which the entry applies.
	Base    uint64 `json:"base,omitempty"`
	Changes edit   `json:"changes,omitzero"`
}

// ErrSuperseded indicates that an entry applies to an earlier version of the cluster state. The leader then recomputes
// it.
var ErrSuperseded = errors.New("the cluster state was changed concurrently")

// EncodeEntry applies a command to the leader's state, and returns the Raft log entry that makes the same change on
// every member. Its errors are those of Transition.
func EncodeEntry(rec *Record, cmd Command) ([]byte, error) {
	next, err := Transition(rec, cmd)
	if err != nil {
		return nil, err
	}
	changed := *next
	changed.Version = rec.Version + 1
	e := entry{Format: next.Format, Base: rec.Version}
	e.Changes, err = difference(reflect.ValueOf(*rec), reflect.ValueOf(changed))
	if err != nil {
		return nil, err
	}
	return json.Marshal(e)
}

// ApplyEntry applies a Raft log entry to the cluster state and returns the new state. It never modifies rec. After an
// error that wraps ErrUnknownFormat, the caller must not apply later entries. With any other error, such as
// ErrSuperseded, the entry has no effect on any member.
func ApplyEntry(rec *Record, text []byte) (*Record, error) {
	e, err := decodeEntry(text)
	if err != nil {
		return rec, err
	}
	if e.Base != rec.Version {
		return rec, ErrSuperseded
	}
	changed, err := e.Changes.applyTo(reflect.ValueOf(*rec))
	if err != nil {
		return rec, fmt.Errorf("%w: %w", ErrUnknownFormat, err)
	}
	next := changed.Interface().(Record)
	next.internLists()
	return &next, nil
}

// decodeEntry decodes a log entry. The error wraps ErrUnknownFormat if the entry is valid JSON, but has a format or a
// field that this version does not support. With an error, e must not be used.
func decodeEntry(text []byte) (e entry, err error) {
	if err = strictjson.Decode(text, &e); err == nil {
		return e, CheckFormat(e.Format)
	}
	// Another format is the most likely cause.
	var written struct {
		Format int `json:"format"`
	}
	if err := json.Unmarshal(text, &written); err != nil {
		return e, fmt.Errorf("could not decode log entry: %w", err)
	}
	return e, cmp.Or(CheckFormat(written.Format), fmt.Errorf("%w: %w", ErrUnknownFormat, err))
}
