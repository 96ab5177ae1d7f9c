package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/base/buildinfo"
	"github.com/ramhq/ram/cmd/internal/base/statedir"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec/hclspec"
	"github.com/ramhq/ram/spec/specfile"
)

// Begin determines the startup spec, this node in it, and the cluster key. If the spec file is unusable, Begin falls
// back to the applied spec. It fails if neither spec is available, or if a node that is not yet a member lacks a
// required key.
func (o Options) Begin(ctx context.Context) (Start, error) {
	s, err := o.chooseSpec(ctx)
	if err != nil {
		return s, err
	}
	return o.findKey(s)
}

// chooseSpec returns the startup spec. If the spec file is unusable, it falls back to the applied spec in this node's
// Raft log: a mistake in a file must not keep ramd, and with it a primary, from starting.
func (o Options) chooseSpec(ctx context.Context) (Start, error) {
	if o.Git.URL != "" { // a member must not depend on the remote, nor on a commit that the cluster has not accepted
		if current, _, err := o.readRecord(); err == nil {
			return current, nil
		}
	}
	s, err := o.Read(ctx)
	reason := err
	// A watched file is edited in place, so it can contain a valid spec that the cluster has rejected.
	if err == nil && o.Watch {
		reason = o.contradiction(s)
	}
	if reason == nil || ctx.Err() != nil || o.SpecPath == "" {
		// The spec is usable, ramd is stopping, or there is no spec file that could be at fault.
		return s, err
	}
	applied, revision, readErr := o.readRecord()
	if readErr != nil {
		return s, err
	}
	applied.problem = fmt.Sprintf("spec file %s on node %s could not be used, so ramd has started with revision %d: %s",
		o.SpecPath, applied.Node.Name, revision, firstLine(reason))
	return applied, nil
}

// contradiction returns an error if a valid spec would take this node out of its cluster. A plan rejects such a spec,
// but the file can still contain it.
func (o Options) contradiction(s Start) error {
	dir, err := o.existingDataDir()
	if err != nil {
		return nil // the node has never been in a cluster
	}
	if cluster, err := raftstore.ClusterOf(filepath.Join(dir, "raft")); err == nil && cluster != s.Spec.Name {
		return fmt.Errorf("it is the spec of cluster %q, and this node belongs to cluster %q", s.Spec.Name, cluster)
	}
	if s.Node.HasData() {
		return nil
	}
	if applied, _, err := o.readRecord(); err == nil && applied.Node.HasData() {
		return fmt.Errorf("it makes node %s a witness, and the node holds data", s.Node.Name)
	}
	return nil
}

// fileInterval is how often ramd rechecks an unusable spec file.
const fileInterval = 10 * time.Second

// awaitFile calls onUsable once the spec file is usable, unless ctx is done first. For a watched file, specwatch does this.
func (o Options) awaitFile(ctx context.Context, onUsable func()) {
	for clock.Sleep(ctx, fileInterval) {
		if _, err := o.Read(ctx); err == nil {
			onUsable()
			return
		}
	}
}

// firstLine returns the message of err, or only the first diagnostic if the spec is invalid.
func firstLine(err error) string {
	if found, ok := errors.AsType[hclspec.Diagnostics](err); ok {
		return found.First()
	}
	return err.Error()
}

var errNoAppliedSpec = errors.New("this node has no applied spec")

// readRecord returns the applied spec according to this node's Raft log. It opens the Raft directory, which must not be
// in use.
func (o Options) readRecord() (s Start, revision uint64, err error) {
	dir, err := o.existingDataDir()
	if err != nil {
		return s, 0, err
	}
	machine := statestore.NewFSM()
	log, err := raftstore.OpenForRecovery(filepath.Join(dir, "raft"), buildinfo.Version, machine, zerolog.Nop())
	if err != nil {
		return s, 0, err
	}
	defer log.Close()
	rec := machine.Record()
	isOtherNode := o.Node != "" && log.Self.Name != o.Node
	if isOtherNode || rec.Spec == nil {
		return s, 0, errNoAppliedSpec
	}
	o.Node = log.Self.Name
	source := hclspec.Source{Name: o.SpecPath, Text: hclspec.Encode(rec.Spec)}
	s, err = o.find(Start{Spec: rec.Spec, loaded: specfile.Loaded{Spec: rec.Spec, Sources: []hclspec.Source{source}}})
	return s, rec.Revision, err
}

// existingDataDir finds ramd's directory without reading the spec. Without --data-dir, exactly one default directory
// must have been used with the same spec file and, if --node is given, the same node name.
func (o Options) existingDataDir() (string, error) {
	if o.DataDir != "" {
		return filepath.Abs(o.DataDir)
	}
	parent, err := statedir.Default()
	if err != nil {
		return "", err
	}
	return o.existingDataDirIn(parent)
}

// existingDataDirIn searches the directories parent/CLUSTER/NODE for existingDataDir.
func (o Options) existingDataDirIn(parent string) (string, error) {
	found, _ := filepath.Glob(filepath.Join(parent, "*", cmp.Or(o.Node, "*"), "raft"))
	found = slices.DeleteFunc(found, func(dir string) bool {
		path, err := os.ReadFile(filepath.Join(filepath.Dir(dir), specPathFile))
		return err == nil && string(path) != o.absoluteSpecPath() // specPathFile is missing if the disk was full
	})
	if len(found) != 1 {
		return "", errNoAppliedSpec
	}
	return filepath.Dir(found[0]), nil
}

// specPathFile is the file in ramd's directory that records the path of the startup spec.
const specPathFile = "spec-path"

func (o Options) absoluteSpecPath() string {
	if o.Git.URL != "" {
		return o.Git.URL + " " + o.Git.Path
	}
	path, err := filepath.Abs(o.SpecPath)
	if err != nil {
		return o.SpecPath
	}
	return path
}

// noteSpecPath writes specPathFile unless it is up to date.
func (o Options) noteSpecPath(dataDir string) error {
	return updateFile(filepath.Join(dataDir, specPathFile), o.absoluteSpecPath(), 0o600)
}

// FindDataDir returns ramd's directory, from the flags, the spec or an earlier start. It returns an error if none of
// them determines the directory.
func (o Options) FindDataDir(ctx context.Context) (string, error) {
	if o.DataDir != "" {
		return filepath.Abs(o.DataDir)
	}
	if o.Git.URL != "" {
		return o.existingDataDir()
	}
	s, err := o.Read(ctx)
	if err != nil {
		if dir, findErr := o.existingDataDir(); findErr == nil {
			return dir, nil
		}
		return "", err
	}
	return o.ChooseDataDir(s)
}

// Validate is like Begin, but does not fall back to the applied spec.
func (o Options) Validate(ctx context.Context) (Start, error) {
	s, err := o.Read(ctx)
	if err != nil {
		return s, err
	}
	return o.findKey(s)
}

// removal is the marker that ramd keeps after its removal from a cluster, until it is a member again.
type removal struct {
	Cluster   string          `json:"cluster"`
	At        time.Time       `json:"at"`
	Leftovers state.Leftovers `json:"leftovers"`
}

func removalPath(dataDir string) string { return filepath.Join(dataDir, "removed.json") }

// describeRemoval describes this node's removal and the files left on the host. It returns "" if the node was not
// removed.
func describeRemoval(dataDir, host string) string {
	var r removal
	switch err := statedir.ReadJSON(removalPath(dataDir), &r); {
	case errors.Is(err, os.ErrNotExist):
		return ""
	case err != nil:
		return "this node was removed from its cluster"
	}
	return fmt.Sprintf("this node was removed from cluster %s at %s; %s", r.Cluster, r.At.UTC().Format(time.RFC3339),
		r.Leftovers.Describe(host))
}

// forgetRemoval deletes the removal marker once this node is a member again.
func forgetRemoval(dataDir string) error {
	err := os.Remove(removalPath(dataDir))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}
